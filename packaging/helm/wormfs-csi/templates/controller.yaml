# A StatefulSet never runs two pods at once. Two controllers could each undo what the other is making.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: wormfs-csi-controller
  namespace: {{ .Release.Namespace }}
spec:
  serviceName: wormfs-csi-controller
  replicas: 1
  podManagementPolicy: Parallel  # an upgrade also replaces a pod that never became ready
  selector:
    matchLabels: {app.kubernetes.io/name: wormfs-csi-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: wormfs-csi-controller}
      annotations:
        kubectl.kubernetes.io/default-container: controller
        prometheus.io/scrape: "true"
        prometheus.io/port: {{ quote .Values.metricsPort }}
        checksum/cluster: {{ toJson .Values.cluster | sha256sum | trunc 16 | quote }}
    spec:
      serviceAccountName: wormfs-csi-controller
      enableServiceLinks: false  # their variables would begin with WORMFS_, too
      priorityClassName: system-cluster-critical
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.controllerNodeSelector }}
      securityContext:
        runAsUser: 0  # the owner of new volumes, and of the socket
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: controller
          image: {{ .Values.image }}
          args:
            - csi
            - controller
            - --socket=/csi/csi.sock
            - --config=/config/client.yaml
            - --root={{ .Values.root }}
            - --metrics=0.0.0.0:{{ .Values.metricsPort }}
          env:
            - {name: WORMFS_METRICS_PUBLIC, value: "true"}
          ports:
            - name: metrics
              containerPort: {{ .Values.metricsPort }}
          livenessProbe: {httpGet: {port: metrics, path: /metrics}, periodSeconds: 30, timeoutSeconds: 10, failureThreshold: 5}
          resources:
            requests: {cpu: 50m, memory: 192Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: config, mountPath: /config}
            - {name: secret, mountPath: /secret}
            - {name: tmp, mountPath: /tmp}
        {{- $options := dict "provisioner" "--worker-threads=8" "attacher" "--worker-threads=8" "resizer" "--handle-volume-inuse-error=false" }}
        {{- if .Values.snapshots }}{{ $_ := set $options "snapshotter" "--worker-threads=4" }}{{ end }}
        {{- range $name, $option := $options }}
        - name: {{ $name }}
          image: {{ get $.Values.sidecars $name }}
          args: [--csi-address=/csi/csi.sock, --timeout=2m, --retry-interval-max=30s, {{ $option }}]
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        - {name: config, configMap: {name: wormfs-csi}}
        - {name: secret, secret: {secretName: wormfs-csi-controller, defaultMode: 256}}  # from `wormfs csi secret`
