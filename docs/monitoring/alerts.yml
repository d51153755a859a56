# Alert rules for Prometheus. They expect one job for the nodes of each cluster, whose name begins with `wormfs`,
# and mounts in jobs whose names also end with `-mounts` (see prometheus.yml).
# Only the master has the metrics of the cluster. `by (job)` drops its address, so a new master changes no label.
groups:
  - name: wormfs
    rules:
      # The nodes in maintenance, also while they are down. A maintenance lasts 7 days at most.
      - record: wormfs:target_in_maintenance
        expr: label_replace(
            group by (job, instance) (last_over_time(wormfs_node_master[7d]) and on (job, name) wormfs_cluster_node_maintenance == 1),
            "host", "$1", "instance", "(.*):[0-9]+")

      - alert: WormFSNoMaster
        expr: count by (job) (up{job=~"wormfs.*", job!~".*-mounts"}) unless on (job) wormfs_node_master == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no metadata master, so files cannot be used"
          description: "`wormfs status` says which servers to start."

      - alert: WormFSDataUnreadable
        expr: max by (job) (wormfs_cluster_unreadable_stripes) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} stripes of files in {{ $labels.job }} cannot be read"
          description: "Bring the disks back that are offline. `wormfs loss list` names the files."

      - alert: WormFSCannotWrite
        expr: max by (job) (wormfs_cluster_problems{problem="CannotWrite"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Nothing can be written to {{ $labels.job }}"
          description: "Too few disks are online or have free space. `wormfs status` says which."

      - alert: WormFSNoRedundancy
        expr: max by (job) (wormfs_cluster_endangered_stripes) > 0 unless on (job) wormfs_repair_held == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The loss of one more disk can make files of {{ $labels.job }} unreadable"
          description: "Bring disks back, or start the repair with `wormfs repair now`."

      - alert: WormFSNodeOffline
        expr: max by (job, name) (wormfs_cluster_node_online) == 0 unless on (job, name) wormfs_cluster_node_maintenance == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} is offline"
          description: "Start wormfs-node there. If the server is lost, `wormfs status` says what to do."

      - alert: WormFSDiskOffline
        expr: max by (job, name, disk) (wormfs_cluster_disk_online) == 0 and on (job, name) wormfs_cluster_node_online == 1
          unless on (job, name) wormfs_cluster_node_maintenance == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.name }} is offline"
          description: "`wormfs status` says why. Bring the disk back, or `wormfs disk remove` it after the repair."

      - alert: WormFSEtcdMemberDown
        expr: max by (job, member) (wormfs_etcd_member_healthy) == 0 unless on (job, member) wormfs_etcd_member_maintenance == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The etcd member {{ $labels.member }} does not work"
          description: "`wormfs status` has the cause. If its server is lost, use `wormfs join --replace`."

      - alert: WormFSMetadataProblem
        expr: max by (job, problem) (wormfs_cluster_problems{problem=~"FewMetadataCopies|MetadataDamaged|ReplicaBehind|EtcdSpaceLow|KeyMissing"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The metadata of {{ $labels.job }} has the problem {{ $labels.problem }}"
          description: "`wormfs status` says where, and what to do."

      - alert: WormFSRepairStuck
        expr: max by (job) (wormfs_repair_stuck_stripes) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} stripes of {{ $labels.job }} cannot be repaired"
          description: "`wormfs status` says why. Repair needs enough disks with free space."

      - alert: WormFSJobStuck
        expr: max by (job, kind) (wormfs_jobs_stuck) > 0 unless on (job) wormfs_repair_held == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} in {{ $labels.job }} cannot go on"
          description: "`wormfs status` says why."

      - alert: WormFSScrubFoundDamage
        expr: max by (job) (wormfs_scrub_last_problems > 0 and time() - wormfs_scrub_last_timestamp_seconds < 86400)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The last scrub of {{ $labels.job }} found {{ $value }} problems"
          description: "The master's log names the disks. Replace a disk that keeps failing."

      - alert: WormFSDiskSlow
        expr: max by (job, name, disk) (wormfs_cluster_disk_slow) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.name }} is slow or hangs"
          description: "It gets no new chunks until it recovers. Check it, or drain it."

      - alert: WormFSDiskSuspect
        expr: max by (job, name, disk) (wormfs_cluster_disk_grade) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.name }} shows signs of wear"
          description: "`wormfs disk health` says which. Have a spare at hand."

      - alert: WormFSDiskFailing
        expr: max by (job, name, disk) (wormfs_cluster_disk_grade) == 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.name }} is failing"
          description: "Replace it. `wormfs status` says whether it is drained."

      - alert: WormFSCatalogOld
        expr: max by (job) (wormfs_cluster_problems{problem="CatalogOld"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The catalog of {{ $labels.job }} lacks the changes of more than 10 minutes"
          description: "`wormfs rescue` would not bring them back. `wormfs status` says why."

      - alert: WormFSDiskFull
        expr: max by (job) (wormfs_cluster_problems{problem="DiskFull"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A disk of {{ $labels.job }} is full"
          description: "Add disks, or delete files."

      - alert: WormFSClassFull
        expr: max by (job) (wormfs_cluster_problems{problem="ClassFull"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A disk class of {{ $labels.job }} is full"
          description: "New data goes to disks of other classes. Add disks of this class, or delete files."

      - alert: WormFSSpaceLow
        expr: min by (job) (wormfs_cluster_free_bytes / wormfs_cluster_size_bytes) < 0.1
          or max by (job) (wormfs_cluster_problems{problem="SpaceLow"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is low on space, inodes or file descriptors"
          description: "`wormfs status` says where. Add disks, or delete files."

      - alert: WormFSSpaceRunsOut
        expr: min by (job) (wormfs_cluster_until_full_seconds) < 7 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disks of {{ $labels.job }} are full in {{ $value | humanizeDuration }}"
          description: "Add disks, or delete files."

      - alert: WormFSBackupOld
        expr: time() - max by (job) (wormfs_metadata_backup_timestamp_seconds) > 8 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The last metadata backup of {{ $labels.job }} is {{ $value | humanizeDuration }} old"
          description: "Run `wormfs metadata backup FILE`."

      - alert: WormFSOldClients
        expr: max by (job) (wormfs_sessions_without_acls) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.job }} deny what only ACLs allow"
          description: "`wormfs status` names their machines. Upgrade WormFS there, and mount again."

      - alert: WormFSBackupStale
        expr: max by (job) (wormfs_metadata_backup_stale) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The last metadata backup of {{ $labels.job }} may not restore whole"
          description: "`wormfs status` says why. Run `wormfs metadata backup FILE`."

      - alert: WormFSCreditsLow
        expr: max by (job) (wormfs_cluster_problems{problem="CreditsLow"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "An account of {{ $labels.job }} runs out of storage credits, or is in debt"
          description: "`wormfs credits` says which, and when its shares become read-only."

      - alert: WormFSCreditsOut
        expr: max by (job) (wormfs_cluster_problems{problem="CreditsOut"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Shares of {{ $labels.job }} are read-only, because their payer is in debt"
          description: "`wormfs credits` says which. A purchase, a transfer or a gift must pay the whole debt."

      - alert: WormFSCertificateExpires
        expr: wormfs_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within two weeks"
          description: "The log of the process says why a renewal fails."

      - alert: WormFSCertificateOrClock
        expr: max by (job, problem) (wormfs_cluster_problems{problem=~"CertificateExpires|ClockJumped"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A certificate or a clock of {{ $labels.job }} needs an admin: {{ $labels.problem }}"
          description: "`wormfs status` says which, and what to do."

      - alert: WormFSWorkerFailing
        expr: max by (job) (wormfs_cluster_problems{problem="WorkerFailing"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A background task of {{ $labels.job }} fails"
          description: "`wormfs workers` names the node and shows the error."

      - alert: WormFSS3Failing
        expr: max by (job) (wormfs_cluster_problems{problem="S3Failing"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "An S3 gateway of {{ $labels.job }} does not stay up, or answers with server errors"
          description: "`wormfs status` names the server, and its log has the cause."

      - alert: WormFSOidcFailing
        expr: max by (job) (wormfs_cluster_problems{problem="OidcFailing"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The master of {{ $labels.job }} cannot use the OpenID Connect provider"
          description: "`wormfs status` says why. Local users are not affected."

      - alert: WormFSWebhookFailing
        expr: max by (job) (wormfs_cluster_problems{problem="WebhookFailing"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A webhook of the bucket notifications of {{ $labels.job }} fails, lags, or has lost events"
          description: "`wormfs status` names the webhook and the cause."

      - alert: WormFSMirrorBehind
        expr: max by (job) (wormfs_cluster_problems{problem="MirrorBehind"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A mirror of {{ $labels.job }} is behind, fails, or is writable at both sites"
          description: "`wormfs mirror list` names the share and the cause."

      - alert: WormFSReceiverFailing
        expr: max by (job) (wormfs_alert_receivers_failing) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Built-in alerts of {{ $labels.job }} do not reach a receiver"
          description: "`wormfs alerts test` says why."

      # Neither a node in maintenance, nor a mount on its host.
      - alert: WormFSTargetDown
        expr: up{job=~"wormfs.*"} == 0 unless on (job, instance) (wormfs:target_in_maintenance
          or label_replace(up{job=~"wormfs.*-mounts"}, "host", "$1", "instance", "(.*):[0-9]+") and on (host) wormfs:target_in_maintenance)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus gets no metrics from {{ $labels.instance }}"
          description: "Start the node or the mount, or check its settings `metrics`."

      - alert: WormFSProcessStalls
        expr: rate(wormfs_event_loop_lag_seconds_sum[1m]) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stands still for more than half of the time"
          description: "Its machine is overloaded or swaps. `wormfs top` shows what the process does."

      - alert: WormFSExportDown
        expr: wormfs_mount_export_up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "No {{ $labels.protocol }} server offers the share {{ $labels.share }} on {{ $labels.instance }}"
          description: "Start smbd or nfs-ganesha there, or end the export with `wormfs export remove`."

      - alert: WormFSMountDisconnected
        expr: wormfs_mount_connected == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The mount {{ $labels.instance }} does not reach the master"
          description: "The mount's log says why."

      - alert: WormFSMountCrashed
        expr: increase(wormfs_mount_crashes_total[15m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The mount {{ $labels.instance }} has lost its process, and another has taken over"
          description: "See the mount's log, and the kernel's for the OOM killer."

      - alert: WormFSMountLostData
        expr: increase(wormfs_mount_lost_files_total[15m]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The mount {{ $labels.instance }} has lost dirty data in a crash"
          description: "The programs that wrote it get EIO. The mount's log names the files' inodes."

      - alert: WormFSMountUnsupervised
        expr: wormfs_mount_supervised == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The mount {{ $labels.instance }} would not survive a crash of its process"
          description: "Unmount it, and mount it again without --no-supervisor."

      - alert: WormFSMountErrors
        expr: sum by (job, instance) (increase(wormfs_mount_operation_failures_total[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Programs on the mount {{ $labels.instance }} get I/O errors, or find no space"
          description: "The mount's log has the cause."
