"""Quotas, and the space that sessions have reserved in them."""
