"""Mirrors: the master sends shares to another cluster, or receives them (docs/design/mirrors.md)."""
