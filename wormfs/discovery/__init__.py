"""Finds the servers of a cluster on the local network (docs/deploy/discovery.md)."""
