"""What a mount keeps in shared memory, so that another process can continue its session."""
