"""The trash: what it keeps, who may bring what back, and when it gives way (docs/use/trash.md)."""
