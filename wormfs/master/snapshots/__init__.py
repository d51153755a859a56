"""Snapshots on the master: taking, deleting and comparing them, and copying trees out of them."""
