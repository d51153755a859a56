#!/usr/bin/env bash
# Write the plain manifests of the CSI driver from its chart. Run it after each change of the chart; it needs helm.
set -euo pipefail
cd "$(dirname "$0")"
rendered=$(helm template wormfs-csi wormfs-csi --namespace wormfs-csi --set snapshots=true --set image=wormfs)
printf '# Made by packaging/helm/render.sh: put your changes into kustomization.yaml.\n%s\n' "$rendered" >../kubernetes/csi/driver.yaml
