"""Identities, accounts, rights and permissions: who asks, and what they may do."""
