"""Delegated operations: changes that a mount decides by itself, under exclusive leases."""
