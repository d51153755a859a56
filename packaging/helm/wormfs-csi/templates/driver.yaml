apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.wormfs
spec:
  attachRequired: true  # attaching grants the share to the node
  fsGroupPolicy: File
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: wormfs-csi
  namespace: {{ .Release.Namespace }}
data:
  client.yaml: |
    cluster: {{ toJson .Values.cluster }}
    options: {{ toJson .Values.clientOptions }}
{{- range $name, $class := .Values.storageClasses }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ $name }}
  annotations:
    storageclass.kubernetes.io/is-default-class: {{ $class.default | default false | quote }}
provisioner: csi.wormfs
allowVolumeExpansion: true
reclaimPolicy: {{ $class.reclaimPolicy | default "Delete" }}
{{- with $class.parameters }}{{/* Kubernetes would take an empty map for a change, and refuse each upgrade. */}}
parameters: {{ toJson . }}
{{- end }}
{{- with $class.mountOptions }}
mountOptions: {{ toJson . }}
{{- end }}
{{- end }}
{{- if .Values.snapshots }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: wormfs
driver: csi.wormfs
deletionPolicy: Delete
{{- end }}
