# The stack of TestChaosOfReleases. Each release adds a column, which its worker and its job write to.
x-client: &client
  image: postgres:15
  init: true
  labels: {release: "$RELEASE"}
  environment: &login {PGHOST: db, PGUSER: postgres, PGPASSWORD: x, PGCONNECT_TIMEOUT: 3}
  secrets: [key]
  volumes: ["$OUT:/out"]
  depends_on: [db]
  entrypoint:
    - sh
    - -c
    - |
      write() {
        id=$$(cat /proc/sys/kernel/random/uuid)
        timeout 10 psql -qc "insert into rows (id, c$RELEASE) values ('$$id', 1)" 2>>/out/errors &&
          echo $$id >>/out/confirmed
      }
      eval "$$0"

services:
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: x}
    volumes: [data:/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -h 127.0.0.1, start_period: 2m, start_interval: 500ms}
  web:
    image: busybox
    command: $SERVER
    init: true
    labels: {release: "$RELEASE"}
    ports: ["8080:80"]
    secrets: [key]
    depends_on:
      db: {condition: service_healthy}
    pre_start:
      - image: postgres:15
        environment: *login
        command:
          - psql
          - -c
          - create table if not exists rows (id text); select pg_sleep(2);
            alter table rows add if not exists c$RELEASE $COLUMN_TYPE
    deploy:
      replicas: 2
      labels: {shoal.canary: 1, shoal.canary.promote: 10s}
      update_config: {order: start-first, failure_action: rollback}
  worker:
    <<: *client
    command: ["while sleep 0.2; do write; done"]
  job:
    <<: *client
    command: [write]
    deploy:
      mode: replicated-job
      restart_policy: {condition: none}
      labels: {shoal.schedule: "* * * * *"}

volumes:
  data:
secrets:
  key: {external: true}
