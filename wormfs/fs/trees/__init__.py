"""Walks, copies and removes trees, on this machine and in a cluster. Nothing here prints or parses."""
