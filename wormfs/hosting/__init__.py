"""Servers of many owners (docs/hosting.md). Only pure rules so far: no node uses them yet."""
