apiVersion: v2
name: wormfs-csi
description: Kubernetes volumes on a WormFS cluster. docs/deploy/kubernetes.md has the steps.
type: application
version: 0.7.0
appVersion: 0.7.0
