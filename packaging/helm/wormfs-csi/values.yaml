# Addresses of WormFS nodes. These are the ones of packaging/kubernetes.
cluster:
  - wormfs-0.wormfs.wormfs.svc:7400
  - wormfs-1.wormfs.wormfs.svc:7400
  - wormfs-2.wormfs.wormfs.svc:7400
# The directory of the WormFS cluster that holds the volumes. Never change it while there are volumes.
root: /kubernetes
# More of the mounts' client.yaml, such as {cache: 32MiB, pack_cache: 32MiB, dirty: 32MiB}.
clientOptions: {}

# Replace localhost by the registry to which you pushed the image.
image: localhost/wormfs:0.7.0
imagePullSecrets: []
sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
  attacher: registry.k8s.io/sig-storage/csi-attacher:v4.12.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.2.1
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.6.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.17.0

# Storage classes by name. Each may have parameters, mountOptions, reclaimPolicy and `default: true`.
storageClasses:
  wormfs:
    reclaimPolicy: Delete
# Adds the snapshotter and the snapshot class `wormfs`. Kubernetes must have the snapshot controller and its CRDs.
snapshots: false

# Folders on each Kubernetes node: the kubelet's, and one for the node's identity and the logs of its mounts.
kubeletDir: /var/lib/kubelet
stateDir: /var/lib/wormfs-csi
# The nodes whose pods can use volumes.
nodeSelector: {kubernetes.io/os: linux}
# The nodes that may run the controller. Root there can read its Secret.
controllerNodeSelector: {kubernetes.io/os: linux}
# For all mounts of a node together. Request 128Mi, and 384Mi for each volume that is busy at the same time: this is for five.
# Count 480Mi if the data disks spin.
# Set no memory limit: reaching it would kill them all.
mounterResources:
  requests: {cpu: 250m, memory: 2Gi}
# Every pod that reaches this port can read the metrics. They name the volumes that are mounted.
metricsPort: 9809
