"""Rules for names, attributes and snapshots."""
