"""The rows of the metadata state, and the arithmetic on them."""
