"""The admin operations that hosting adds to a master."""
