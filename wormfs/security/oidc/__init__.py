"""The client of an OpenID Connect provider. Only a master with `oidc.issuer` imports it."""
