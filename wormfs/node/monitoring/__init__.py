"""Metrics, activity and alerts of a node. docs/monitoring/README.md says how the nodes share the work."""
