"""Live events: who makes them, and how readers get them."""
