global:
  scrape_interval: 15s

scrape_configs:
  - job_name: shoal
    authorization:
      credentials_file: /run/secrets/metrics-token
    dockerswarm_sd_configs:
      - host: unix:///run/shoal.sock
        role: nodes
        port: 9323
        refresh_interval: 15s
    relabel_configs:
      - source_labels: [__meta_dockerswarm_node_hostname]
        target_label: instance
