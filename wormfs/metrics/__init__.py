"""What nodes and mounts tell about themselves: activity, metrics for Prometheus, reports for bugs."""
