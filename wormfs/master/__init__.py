"""What the metadata master does for clients and nodes."""
