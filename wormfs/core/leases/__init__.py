"""The master's tables of sessions, leases and locks."""
