apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: wormfs
spec:
  serviceName: wormfs
  replicas: 3
  # No node becomes ready alone, so all start together. Upgrades still replace one pod after the other.
  podManagementPolicy: Parallel
  minReadySeconds: 30  # so long, some DNS cache may still have the old address of a pod
  selector:
    matchLabels:
      app.kubernetes.io/name: wormfs
  template:
    metadata:
      labels:
        app.kubernetes.io/name: wormfs
      annotations:
        kubectl.kubernetes.io/default-container: node
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false  # their variables would begin with WORMFS_, too
      terminationGracePeriodSeconds: 90
      securityContext:
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:  # the loss of a machine must cost only one node
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: wormfs
      containers:
        - name: node
          image: wormfs
          args: [node]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: DOMAIN, value: "wormfs.$(NAMESPACE).svc"}
            - {name: WORMFS_HOST, value: "$(POD).$(DOMAIN)"}
            - {name: WORMFS_ADDRESS, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: WORMFS_SERVERS, value: "wormfs-0.$(DOMAIN),wormfs-1.$(DOMAIN),wormfs-2.$(DOMAIN)"}
            - {name: WORMFS_JOIN_TOKEN_FILE, value: "/tokens/$(POD)"}
            - {name: WORMFS_NODE_POLICY_K, value: "2"}
            - {name: WORMFS_NODE_POLICY_M, value: "1"}
            - {name: WORMFS_NODE_ADMIN_START, value: "false"}
            - {name: WORMFS_END_MAINTENANCE, value: "true"}
          # The master's role moves away, and repair waits for the next pod. This one stops in any case.
          lifecycle:
            preStop:
              exec:
                command: [bash, -c, 'timeout 30 wormfs node maintenance on "$POD" --for 15m --automatic --yes || true']
          ports:
            - {name: streams, containerPort: 7400}
            - {name: grpc, containerPort: 7401}
            - {name: etcd, containerPort: 2379}
            - {name: etcd-peers, containerPort: 2380}
          # A node may need an hour to rebuild its copy of much metadata.
          startupProbe:
            exec:
              command: [wormfs-container, alive]
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          # Upgrades and the disruption budget wait for this: online, newest metadata, etcd member well.
          readinessProbe:
            exec:
              command: [bash, -c, 'exec wormfs node ready "$POD"']
            periodSeconds: 20
            timeoutSeconds: 20
            failureThreshold: 2
          # Asks only this node: a restart does not help when other nodes are missing.
          livenessProbe:
            exec:
              command: [wormfs-container, alive]
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 250m, memory: 1Gi}
          # Root gives new volumes to the user wormfs (7400), and the node then runs as this user. Do not set
          # fsGroup: Kubernetes would change the mode of every chunk and key.
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [CHOWN, DAC_OVERRIDE, KILL, NET_BIND_SERVICE, SETGID, SETUID]
          volumeMounts:
            - {name: home, mountPath: /var/lib/wormfs}
            - {name: disk-1, mountPath: /disks/1}
            - {name: run, mountPath: /run/wormfs}
            - {name: tmp, mountPath: /tmp}
            - {name: tokens, mountPath: /tokens, readOnly: true}
        - name: admin
          image: wormfs
          args: [admin]
          env:
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: WORMFS_NODE_ADMIN_NAMES, value: "wormfs-admin.$(NAMESPACE).svc"}
          ports:
            - {name: https, containerPort: 7443}
          startupProbe:
            httpGet: {scheme: HTTPS, port: https, path: /healthz}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /readyz}
            timeoutSeconds: 10
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /healthz}
            periodSeconds: 20
            timeoutSeconds: 10
          resources:
            requests: {cpu: 100m, memory: 192Mi}
            limits: {memory: 1Gi}
          securityContext:
            runAsUser: 7400
            runAsGroup: 7400
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: home, mountPath: /var/lib/wormfs}
            - {name: run, mountPath: /run/wormfs}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: run, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
        # Join tokens, by the name of the pod. The first three pods of a new cluster need none.
        - {name: tokens, secret: {secretName: wormfs-tokens, optional: true, defaultMode: 256}}
  volumeClaimTemplates:
    - metadata:
        name: home  # keys, etcd's log, the audit trail; the metadata, too, if its class is faster than the disks'
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
    - metadata:
        name: disk-1
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 100Gi}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: wormfs
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: wormfs
