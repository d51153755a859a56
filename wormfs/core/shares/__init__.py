"""Shares: directories that identities are given access to, and their encryption keys."""
