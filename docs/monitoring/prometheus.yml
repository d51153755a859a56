# An example. Name the job of a second cluster `wormfs-NAME`, and that of its mounts `wormfs-NAME-mounts`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files:
  - alerts.yml
scrape_configs:
  - job_name: wormfs
    # For nodes with metrics.cert_file and metrics.token_file:
    # scheme: https
    # tls_config: {ca_file: /etc/prometheus/wormfs-ca.pem}
    # authorization: {credentials_file: /etc/prometheus/wormfs-token}
    static_configs:
      - targets: ["10.0.0.1:7490", "10.0.0.2:7490", "10.0.0.3:7490"]  # all nodes: any of them may be master
  - job_name: wormfs-mounts
    static_configs:
      - targets: ["10.0.0.9:7491"]
