"""The master's care of hosted disks: proofs, their history, and moving chunks away (docs/hosting.md)."""
