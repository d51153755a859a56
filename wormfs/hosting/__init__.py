"""Servers of many owners (docs/hosting/hosting.md)."""
