"""The CSI driver, which gives Kubernetes its volumes (docs/deploy/kubernetes.md)."""
