"""Which disks hold the chunks of a stripe, and which failures that survives."""
