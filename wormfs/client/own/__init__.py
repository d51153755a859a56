"""Own answers: changes that a mount decides by itself, under exclusive leases (docs/own-answers.md)."""
