# Each database has the health check of Docker's guides, which its temporary server passes, and a slow init script.
# No scheduled probe is due during the test, so only the early ones count.
services:
  postgres:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: secret}
    configs: [{source: postgres, target: /docker-entrypoint-initdb.d/seed.sql}]
    healthcheck: {test: pg_isready -U postgres, interval: 1h}
  mariadb:
    image: mariadb:10.11
    environment: {MARIADB_ROOT_PASSWORD: secret}
    configs: [{source: mariadb, target: /docker-entrypoint-initdb.d/seed.sql}]
    healthcheck: {test: mysqladmin ping -h localhost, interval: 1h}

  # Only the long tests have MongoDB. Like its entry point, this one loads data through a server on loopback, for longer
  # than a healthy task gets for its port. Its scheduled probes pass meanwhile.
  loopback:
    image: python:3.11
    init: true
    ports: ["8080:8000"]
    command:
      - bash
      - -c
      - |
        python -m http.server --bind 127.0.0.1 &
        timeout 20 sh -c 'while :; do :; done'
        kill $$!; wait
        exec python -m http.server --bind 0.0.0.0
    healthcheck: {test: curl -sf 127.0.0.1:8000, interval: 2s, start_period: 5m, start_interval: 1s}

  # Each migration has one try.
  migrate-postgres:
    image: postgres:15
    command: [psql, "host=postgres user=postgres password=secret", -c, table seed]
    restart: "no"
    depends_on: {postgres: {condition: service_healthy}}
  migrate-mariadb:
    image: mariadb:10.11
    command: [mariadb, -h, mariadb, -psecret, -e, select * from shop.seed]
    restart: "no"
    depends_on: {mariadb: {condition: service_healthy}}
  web:
    image: hello:1
    depends_on:
      migrate-postgres: {condition: service_completed_successfully}
      migrate-mariadb: {condition: service_completed_successfully}

configs:
  postgres:
    content: select pg_sleep(8); create table seed (n int);
  mariadb:
    content: select sleep(8); create database shop; create table shop.seed (n int);
