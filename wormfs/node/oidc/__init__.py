"""Logins by OpenID Connect, on the master (docs/operate/oidc.md)."""
