# The mounts of a node run in this pod, and end with it. So it has no liveness probe, and no upgrade replaces it.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: wormfs-csi-mounter
  namespace: {{ .Release.Namespace }}
spec:
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app.kubernetes.io/name: wormfs-csi-mounter}
  template:
    metadata:
      labels: {app.kubernetes.io/name: wormfs-csi-mounter}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 120  # to flush dirty data
      hostPID: true  # a mount reads the groups, signals and lock calls of programs from /proc
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: [{operator: Exists}]
      containers:
        - name: mounter
          image: {{ .Values.image }}
          args: [csi, mounter, --socket=/csi/mounter.sock, --config=/config/client.yaml, --state=/state, --node-name=$(NODE)]
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          resources: {{ toJson .Values.mounterResources }}
          securityContext: {privileged: true}
          volumeMounts:
            - {name: sockets, mountPath: /csi}
            - {name: config, mountPath: /config}
            - {name: state, mountPath: /state}
            - {name: staged, mountPath: "{{ .Values.kubeletDir }}/plugins/kubernetes.io/csi/csi.wormfs", mountPropagation: Bidirectional}
      volumes:
        - {name: config, configMap: {name: wormfs-csi}}
        - {name: state, hostPath: {path: "{{ .Values.stateDir }}", type: DirectoryOrCreate}}
        - {name: sockets, hostPath: {path: "{{ .Values.kubeletDir }}/plugins/csi.wormfs", type: DirectoryOrCreate}}
        - {name: staged, hostPath: {path: "{{ .Values.kubeletDir }}/plugins/kubernetes.io/csi/csi.wormfs", type: DirectoryOrCreate}}
