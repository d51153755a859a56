"""Compares snapshots, and sends them to another cluster (docs/use/snapshots.md)."""
