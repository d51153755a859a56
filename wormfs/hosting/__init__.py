"""Servers of many owners (docs/hosting.md)."""
