# The CSI driver without Helm: kubectl apply -k packaging/kubernetes/csi. docs/deploy/kubernetes.md has the steps.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - driver.yaml
images:
  - name: wormfs
    newName: localhost/wormfs  # replace localhost by the registry to which you pushed the image
    newTag: 0.7.0
patches:
  # The addresses of your WormFS nodes.
  - patch: |
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: wormfs-csi, namespace: wormfs-csi}
      data:
        client.yaml: |
          cluster: [wormfs-0.wormfs.wormfs.svc:7400, wormfs-1.wormfs.wormfs.svc:7400, wormfs-2.wormfs.wormfs.svc:7400]
  # For snapshots, remove the next two patches. Kubernetes must have the snapshot controller and its CRDs.
  - patch: |
      apiVersion: snapshot.storage.k8s.io/v1
      kind: VolumeSnapshotClass
      metadata: {name: wormfs}
      $patch: delete
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: wormfs-csi-controller, namespace: wormfs-csi}
      spec: {template: {spec: {containers: [{name: snapshotter, $patch: delete}]}}}
