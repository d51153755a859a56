"""Files and snapshots that nobody can change or remove until a date (docs/use/retention.md)."""
