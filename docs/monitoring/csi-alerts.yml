# Prometheus rules for the Kubernetes driver (docs/deploy/kubernetes.md).
groups:
  - name: wormfs-csi
    rules:
      - alert: WormFSCsiCallsFail
        expr: increase(wormfs_csi_call_failures_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.call }} keeps failing at {{ $labels.instance }}"
          description: "Claims or pods wait. Their events and the driver's log say why."

      - alert: WormFSCsiMounterDown
        expr: wormfs_csi_mounter_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The node of {{ $labels.instance }} cannot mount volumes"
          description: "Look at this node's pod of wormfs-csi-mounter."

      - alert: WormFSCsiMountBroken
        expr: wormfs_csi_broken_mounts > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Pods on the node of {{ $labels.instance }} get errors from their volumes"
          description: "The plug-in's log names the volumes. If `wormfs status` is well, delete their pods."
