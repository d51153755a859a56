"""Hosted nodes behind routers: relays, and the streams to them (docs/hosting/hosting-network.md)."""
