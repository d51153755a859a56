"""The operating system: mount table, processes, clocks, durable writes and systemd."""
