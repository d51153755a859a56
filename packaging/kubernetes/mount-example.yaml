# An application with the files at /data/wormfs. The mount is a sidecar (Kubernetes 1.29): it starts before the
# application, and ends after it. Its first start needs a token under the pod's name in the secret example-tokens.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: example
spec:
  serviceName: example
  selector:
    matchLabels:
      app.kubernetes.io/name: example
  template:
    metadata:
      labels:
        app.kubernetes.io/name: example
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      shareProcessNamespace: true  # the mount reads the groups, signals and lock calls of programs from /proc
      initContainers:
        - name: mount
          image: wormfs
          restartPolicy: Always
          args: [mount, --hard]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: WORMFS_JOIN_TOKEN_FILE, value: "/tokens/$(POD)"}
            - name: WORMFS_CLUSTER
              value: wormfs-0.wormfs.wormfs.svc:7400,wormfs-1.wormfs.wormfs.svc:7400,wormfs-2.wormfs.wormfs.svc:7400
          startupProbe:
            exec:
              command: [mountpoint, -q, /mnt/wormfs]
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 90
          resources:  # without a request, the mount gets too little processor time to keep its leases
            requests: {cpu: 250m, memory: 512Mi}
          securityContext:
            privileged: true  # Kubernetes lets no other container share a mount
          volumeMounts:
            - {name: files, mountPath: /mnt, mountPropagation: Bidirectional}
            - {name: identity, mountPath: /var/lib/wormfs}
            - {name: tokens, mountPath: /tokens, readOnly: true}
      containers:
        - name: application
          image: wormfs
          args: [sleep, infinity]
          volumeMounts:
            - {name: files, mountPath: /data, mountPropagation: HostToContainer}
      volumes:
        # Keep `medium: Memory`. Kubernetes unmounts such a volume, but it deletes the files below any other
        # emptyDir, also those of a mount that is still there.
        - {name: files, emptyDir: {medium: Memory}}
        - {name: tokens, secret: {secretName: example-tokens, optional: true, defaultMode: 256}}
  volumeClaimTemplates:
    - metadata:
        name: identity
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
