"""The master's care of hosted disks: proofs, their history, and moving chunks away.

See docs/hosting/hosting.md.
"""
