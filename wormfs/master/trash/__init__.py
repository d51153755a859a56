"""Searches the trash, and brings its entries back. core/trash has the rules."""
