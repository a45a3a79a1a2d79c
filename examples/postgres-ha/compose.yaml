# PostgreSQL on three nodes, with synchronous replication and automatic failover. Applications connect to db:5432.
# README.md says how to run it.
name: pg

x-common: &common
  build: .
  init: true
  networks: [cluster]

# Each of the three labelled nodes runs one member. A volume therefore has no other node to move to.
x-members: &members
  replicas: 3
  placement:
    constraints: [node.labels.postgres == true]
    max_replicas_per_node: 1
  # The delay lets a member catch up, and Patroni choose a synchronous standby, before the next member stops.
  update_config: {parallelism: 1, delay: 10s}
  rollback_config: {parallelism: 1, delay: 10s}

x-health: &health
  interval: 10s
  timeout: 10s
  start_period: 10m
  start_interval: 2s

services:
  # HAProxy, which forwards each connection to the current primary.
  db:
    <<: *common
    command: haproxy -db -f /haproxy.cfg
    configs: [haproxy.cfg]
    networks: [default, cluster]
    depends_on:
      patroni: {condition: service_healthy}
    healthcheck:
      <<: *health
      test: curl -fsS http://127.0.0.1:8404/health
    deploy:
      mode: global
      placement:
        constraints: [node.labels.postgres == true]
      update_config: {order: start-first}

  # Patroni runs PostgreSQL, and promotes the synchronous standby when the primary is lost.
  patroni:
    <<: *common
    command: patroni /patroni.yml
    hostname: "patroni-{{.Task.Slot}}"
    environment:
      PATRONI_NAME: "patroni-{{.Task.Slot}}"
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: "patroni-{{.Task.Slot}}:5432"
      PATRONI_RESTAPI_CONNECT_ADDRESS: "patroni-{{.Task.Slot}}:8008"
      PATRONI_RESTAPI_USERNAME: patroni
      # For patronictl and psql in "shoal exec".
      PATRONICTL_CONFIG_FILE: /patroni.yml
      PGHOST: /tmp
      PGUSER: postgres
    configs: [patroni.yml, patroni-health.sh, create-app.sql]
    secrets:
      - {source: superuser_password, target: "env:PATRONI_SUPERUSER_PASSWORD"}
      - {source: replication_password, target: "env:PATRONI_REPLICATION_PASSWORD"}
      - {source: api_password, target: "env:PATRONI_RESTAPI_PASSWORD"}
      - app_password
    volumes: ["postgres:/data"]
    tmpfs: ["/tmp:mode=1777"]
    shm_size: 256m
    stop_grace_period: 2m
    depends_on:
      etcd: {condition: service_healthy}
    healthcheck:
      <<: *health
      test: sh /patroni-health.sh
    deploy: *members

  # etcd holds the leader lock, and the name of the standby that may take over.
  etcd:
    <<: *common
    command: sh /etcd-start.sh
    hostname: "etcd-{{.Task.Slot}}"
    configs: [etcd-start.sh]
    volumes: ["etcd:/data"]
    healthcheck:
      <<: *health
      # This must pass without a quorum, because the other members can resolve only a healthy task's host name.
      test: curl -fsS http://127.0.0.1:2380/version
    deploy: *members

networks:
  # etcd has no password, so keep applications off this network.
  cluster: {internal: true}

# Checkpoints are off: the members replicate each other, and must not go back in time one by one.
volumes:
  postgres:
    name: "${COMPOSE_PROJECT_NAME}_postgres-{{.Task.Slot}}"
    labels: {shoal.checkpoint: "0"}
  etcd:
    name: "${COMPOSE_PROJECT_NAME}_etcd-{{.Task.Slot}}"
    labels: {shoal.checkpoint: "0"}

configs:
  create-app.sql: {file: create-app.sql}
  etcd-start.sh: {file: etcd-start.sh}
  haproxy.cfg: {file: haproxy.cfg}
  patroni-health.sh: {file: patroni-health.sh}
  patroni.yml: {file: patroni.yml}

secrets:
  api_password: {file: api_password.txt, x-generate: true}
  app_password: {file: app_password.txt, x-generate: true}
  replication_password: {file: replication_password.txt, x-generate: true}
  superuser_password: {file: superuser_password.txt, x-generate: true}
