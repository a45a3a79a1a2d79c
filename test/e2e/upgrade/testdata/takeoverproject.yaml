# A Compose project for TestTakeoverOfAProject.
name: blog

services:
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/password}
    secrets: [password]
    volumes: ["data:/var/lib/postgresql/data"]
    networks:
      back: {aliases: [database]}
    restart: always
    stop_signal: SIGINT
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 2m}

  # It notes each row that the database has confirmed, in an anonymous volume. It ends if the database is not up first.
  writer:
    image: postgres:15
    environment: {PGHOST: database, PGUSER: postgres, PGPASSWORD: word}
    command:
      - bash
      - -ec
      - |
        trap exit TERM
        psql -qc 'create table if not exists t(n serial)'
        while sleep 0.3; do psql -qAtc 'insert into t default values returning n' >>/notes/confirmed; done
    stop_signal: SIGTERM
    volumes: [/notes]
    networks: [back]
    depends_on:
      db: {condition: service_healthy}

  web:
    build: .
    command: httpd -f -h /site
    stop_signal: SIGKILL
    ports: ["8080:80"]
    networks: [front, back]
    restart: on-failure:3

  sidecar:
    image: busybox
    command: sleep 10000
    stop_signal: SIGKILL
    network_mode: service:web
    volumes_from: ["writer:ro"]

  once:
    image: busybox
    command: "true"
    networks: [front]

networks:
  front:
  back: {internal: true}

volumes:
  data:

secrets:
  password: {file: password}
