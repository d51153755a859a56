"""Rules for commands that change a file's content: writes, copies, packs and dedup."""
