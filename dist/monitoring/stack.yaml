# Prometheus and Grafana for a Shoal swarm; see docs/guides/logs-and-metrics.md.
x-pinned: &pinned # the volumes are local, and discovery needs a manager
  placement:
    constraints: [node.role == manager, node.labels.monitoring == true]

services:
  prometheus:
    image: prom/prometheus:v3.5.0
    user: root # for the daemon's socket
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=1y
      - --storage.tsdb.retention.size=20GB
    configs:
      - {source: prometheus, target: /etc/prometheus/prometheus.yml}
    secrets: [metrics-token]
    volumes:
      - /run/shoal.sock:/run/shoal.sock
      - prometheus:/prometheus
    deploy: *pinned

  grafana:
    image: grafana/grafana:12.1.0
    environment:
      GF_SECURITY_ADMIN_PASSWORD__FILE: /run/secrets/grafana-password
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/shoal.json
    configs:
      - {source: datasource, target: /etc/grafana/provisioning/datasources/prometheus.yml}
      - {source: dashboard, target: /etc/grafana/shoal.json}
    secrets: [grafana-password]
    volumes:
      - grafana:/var/lib/grafana
    ports: ["3000:3000"]
    deploy: *pinned

configs:
  prometheus: {file: prometheus.yml}
  datasource: {file: datasource.yml}
  dashboard: {file: dashboard.json}

secrets:
  metrics-token: {external: true}
  grafana-password: {external: true}

volumes:
  prometheus:
  grafana:
