# For `promtool test rules`: timing, and what must stay silent. test_prometheus.py fires each rule by a real fault.
rule_files: [../../docs/monitoring/alerts.yml, ../../docs/monitoring/csi-alerts.yml]
evaluation_interval: 15s
tests:
  - name: a crash of a mount is reported for a while
    interval: 1m
    input_series:
      - {series: 'wormfs_mount_crashes_total{instance="a"}', values: 0x5 1x30}
      - {series: 'wormfs_mount_lost_files_total{instance="a"}', values: 0x5 2x30}
      - {series: 'wormfs_mount_supervised{instance="a"}', values: 1x5 0x10 1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname=~"WormFSMount.*", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: "{}", value: 3}]
      - expr: ALERTS{alertname=~"WormFSMount.*"}
        eval_time: 30m
        exp_samples: []
  - name: a failover is silent
    interval: 15s
    input_series:
      - {series: 'up{job="wormfs", instance="a"}', values: 1 1 0 0 0 1x8}
      - {series: 'wormfs_node_master{job="wormfs", instance="a"}', values: 1 1 stale _ _ 0x8}
      - {series: 'wormfs_node_master{job="wormfs", instance="b"}', values: 0 0 0 1x10}
      - {series: 'up{job="wormfs-mounts", instance="m"}', values: 1x13}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[3m])', eval_time: 3m, exp_samples: []}

  - name: a cluster whose nodes are all down has no master, whatever another cluster has
    interval: 15s
    input_series:
      - {series: 'up{job="wormfs", instance="a"}', values: 0x8}
      - {series: 'up{job="wormfs-b", instance="b"}', values: 1x8}
      - {series: 'wormfs_node_master{job="wormfs-b", instance="b"}', values: 1x8}
    alert_rule_test:
      - {alertname: WormFSNoMaster, eval_time: 45s, exp_alerts: []}
      - alertname: WormFSNoMaster
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: wormfs, severity: critical}
            exp_annotations:
              summary: wormfs has no metadata master, so files cannot be used
              description: "`wormfs status` says which servers to start."

  - name: a dead node is one alert, not one for each disk, and a new master does not delay it
    interval: 15s
    input_series:
      - {series: 'wormfs_cluster_node_online{job="wormfs", instance="a", name="c"}', values: 0 0 stale}
      - {series: 'wormfs_cluster_node_online{job="wormfs", instance="b", name="c"}', values: _ _ 0x6}
      - {series: 'wormfs_cluster_disk_online{job="wormfs", instance="b", name="c", disk="3"}', values: 0x8}
    promql_expr_test:
      - expr: 'count by (alertname, name) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="WormFSNodeOffline", name="c"}', value: 1}]

  - name: a planned reboot is silent, until its maintenance expires
    interval: 1m
    input_series:
      - {series: 'up{job="wormfs", instance="a:7490"}', values: 1x20}
      - {series: 'up{job="wormfs", instance="c:7490"}', values: 1 0x19}
      - {series: 'up{job="wormfs-mounts", instance="c:7491"}', values: 1 0x19}
      - {series: 'wormfs_node_master{job="wormfs", instance="a:7490", name="one"}', values: 1x20}
      - {series: 'wormfs_node_master{job="wormfs", instance="c:7490", name="three"}', values: 0 stale}
      - {series: 'wormfs_cluster_node_maintenance{job="wormfs", instance="a:7490", name="one"}', values: 0x20}
      - {series: 'wormfs_cluster_node_maintenance{job="wormfs", instance="a:7490", name="three"}', values: 1x15 0x4}
      - {series: 'wormfs_cluster_node_online{job="wormfs", instance="a:7490", name="three"}', values: 1x3 0x16}
      - {series: 'wormfs_cluster_disk_online{job="wormfs", instance="a:7490", name="three", disk="3"}', values: 1 0x19}
      - {series: 'wormfs_etcd_member_healthy{job="wormfs", instance="a:7490", member="c:2379"}', values: 1 0x19}
      - {series: 'wormfs_etcd_member_maintenance{job="wormfs", instance="a:7490", member="c:2379"}', values: 1x15 0x4}
      - {series: 'wormfs_cluster_endangered_stripes{job="wormfs", instance="a:7490"}', values: 0 9x19}
      - {series: 'wormfs_jobs_stuck{job="wormfs", instance="a:7490", kind="drain"}', values: 0 1x19}
      - {series: 'wormfs_repair_held{job="wormfs", instance="a:7490"}', values: 0 1x14 0x4}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS[15m])', eval_time: 15m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="WormFSNodeOffline"}', value: 1}
          - {labels: '{alertname="WormFSEtcdMemberDown"}', value: 1}
          - {labels: '{alertname="WormFSNoRedundancy"}', value: 1}
          - {labels: '{alertname="WormFSJobStuck"}', value: 1}
          - {labels: '{alertname="WormFSTargetDown"}', value: 2}

  - name: a maintenance hides no fault of another server, or of another cluster
    interval: 1m
    input_series:
      - {series: 'up{job="wormfs", instance="b:7490"}', values: 1 0x9}
      - {series: 'up{job="wormfs", instance="c:7490"}', values: 1 0x9}
      - {series: 'up{job="wormfs-x", instance="x:7490"}', values: 1 0x9}
      - {series: 'up{job="wormfs-mounts", instance="b:7491"}', values: 1 0x9}
      - {series: 'wormfs_node_master{job="wormfs", instance="a:7490", name="one"}', values: 1x10}
      - {series: 'wormfs_node_master{job="wormfs", instance="b:7490", name="two"}', values: 0 stale}
      - {series: 'wormfs_node_master{job="wormfs", instance="c:7490", name="three"}', values: 0 stale}
      - {series: 'wormfs_node_master{job="wormfs-x", instance="x:7490", name="three"}', values: 0 stale}
      - {series: 'wormfs_node_master{job="wormfs-x", instance="y:7490", name="four"}', values: 1x10}
      - {series: 'wormfs_cluster_node_maintenance{job="wormfs", name="two"}', values: 0x10}
      - {series: 'wormfs_cluster_node_maintenance{job="wormfs", name="three"}', values: 1x10}
      - {series: 'wormfs_cluster_node_online{job="wormfs", name="one"}', values: 1x10}
      - {series: 'wormfs_cluster_node_online{job="wormfs", name="two"}', values: 0x10}
      - {series: 'wormfs_cluster_disk_online{job="wormfs", name="one", disk="1"}', values: 0x10}
      - {series: 'wormfs_etcd_member_healthy{job="wormfs", member="b:2379"}', values: 0x10}
      - {series: 'wormfs_etcd_member_maintenance{job="wormfs", member="b:2379"}', values: 0x10}
      - {series: 'wormfs_etcd_member_maintenance{job="wormfs", member="c:2379"}', values: 1x10}
      - {series: 'wormfs_cluster_endangered_stripes{job="wormfs"}', values: 9x10}
      - {series: 'wormfs_repair_held{job="wormfs"}', values: 0x10}
      - {series: 'wormfs_cluster_unreadable_stripes{job="wormfs-x"}', values: 9x10}
      - {series: 'wormfs_repair_held{job="wormfs-x"}', values: 1x10}
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="WormFSNodeOffline"}', value: 1}
          - {labels: '{alertname="WormFSDiskOffline"}', value: 1}
          - {labels: '{alertname="WormFSEtcdMemberDown"}', value: 1}
          - {labels: '{alertname="WormFSNoRedundancy"}', value: 1}
          - {labels: '{alertname="WormFSDataUnreadable"}', value: 1}
          - {labels: '{alertname="WormFSTargetDown", instance="b:7490"}', value: 1}
          - {labels: '{alertname="WormFSTargetDown", instance="b:7491"}', value: 1}
          - {labels: '{alertname="WormFSTargetDown", instance="x:7490"}', value: 1}

  - name: an export is down until its server listens
    interval: 15s
    input_series:
      - {series: 'wormfs_mount_export_up{job="wormfs-mounts", instance="m", protocol="smb", share="a"}', values: 0x5 1x5}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="WormFSExportDown"}', value: 1}]
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}

  - name: the Kubernetes driver alerts of lasting faults, and not of one failed call
    interval: 1m
    input_series:
      - {series: 'wormfs_csi_call_failures_total{call="CreateVolume"}', values: 0+1x15}
      - {series: 'wormfs_csi_call_failures_total{call="DeleteVolume"}', values: 0 1x14}
      - {series: wormfs_csi_mounter_up, values: 1 0x14}
      - {series: wormfs_csi_broken_mounts, values: 0 2x14}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="WormFSCsiCallsFail"}', value: 1}
          - {labels: '{alertname="WormFSCsiMounterDown"}', value: 1}
          - {labels: '{alertname="WormFSCsiMountBroken"}', value: 1}

  - name: errors of a mount end five minutes after the last one
    interval: 15s
    input_series:
      - {series: 'wormfs_mount_operation_failures_total{job="wormfs-mounts", instance="m"}', values: 0 1x30}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 75s, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: ALERTS, eval_time: 6m, exp_samples: []}

  - name: clients without ACLs are an alert until they are gone
    interval: 15s
    input_series:
      - {series: 'wormfs_sessions_without_acls{job="wormfs", instance="a"}', values: 2x5 0x5}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="WormFSOldClients"}', value: 1}]
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}

  - name: a failing webhook is an alert until it works again
    interval: 15s
    input_series:
      - {series: 'wormfs_cluster_problems{job="wormfs", instance="a", problem="WebhookFailing"}', values: 1x5 stale}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="WormFSWebhookFailing"}', value: 1}]
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}

  - name: a late mirror is an alert until it has caught up
    interval: 15s
    input_series:
      - {series: 'wormfs_cluster_problems{job="wormfs", instance="a", problem="MirrorBehind"}', values: 1x5 stale}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="WormFSMirrorBehind"}', value: 1}]
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}

  - name: a full class is an alert until it has space again
    interval: 15s
    input_series:
      - {series: 'wormfs_cluster_problems{job="wormfs", instance="a", problem="ClassFull"}', values: 1x5 stale}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="WormFSClassFull"}', value: 1}]
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}

  - name: a failing worker is an alert until it works again
    interval: 15s
    input_series:
      - {series: 'wormfs_cluster_problems{job="wormfs", instance="a", problem="WorkerFailing"}', values: 1x5 stale}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="WormFSWorkerFailing"}', value: 1}]
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}

  - name: an old catalog is an alert until it is current again
    interval: 15s
    input_series:
      - {series: 'wormfs_cluster_problems{job="wormfs", instance="a", problem="CatalogOld"}', values: 1x5 stale}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="WormFSCatalogOld"}', value: 1}]
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}

  - name: a clock that has jumped is an alert until it is set
    interval: 15s
    input_series:
      - {series: 'wormfs_cluster_problems{job="wormfs", instance="a", problem="ClockJumped"}', values: 1x5 stale}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="WormFSCertificateOrClock"}', value: 1}]
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}

  - name: a slow disk is an alert until it has recovered
    interval: 15s
    input_series:
      - {series: 'wormfs_cluster_disk_slow{job="wormfs", instance="a", name="b", disk="1"}', values: 1x5 0x5}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="WormFSDiskSlow"}', value: 1}]
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}
