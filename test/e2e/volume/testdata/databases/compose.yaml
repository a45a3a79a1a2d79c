# The stack of TestDatabasesGoBackAndForth. With DATA, a folder that ends in a slash, it runs on copies of its volumes.
x-service: &service
  init: true
  entrypoint: [sh, /release/start.sh]

services:
  postgres:
    <<: *service
    image: postgres:15
    command: entrypoint postgres
    environment: {POSTGRES_PASSWORD: secret}
    volumes: ["${DATA:-}postgres:/var/lib/postgresql/data", &release ./release:/release:ro, &flags "${FLAGS}:/flags:ro"]
  mariadb:
    <<: *service
    image: mariadb:10.11
    command: entrypoint mariadbd
    environment: {MARIADB_ROOT_PASSWORD: secret}
    volumes: ["${DATA:-}mariadb:/var/lib/mysql", *release, *flags]
  redis:
    <<: *service
    image: redis:7
    command: entrypoint redis-server --appendonly yes --appendfsync always --aof-load-truncated no
    volumes: ["${DATA:-}redis:/data", *release, *flags]
  sqlite:
    <<: *service
    image: python:3.11
    command: python /release/app.py
    volumes: ["${DATA:-}sqlite:/data", *release, *flags]
  worker:
    <<: *service
    image: python:3.11
    command: python /release/worker.py
    volumes: ["${DATA:-}worker:/data", *release, *flags]

# The checkpoints are those of the default, but a busy machine may pause for longer.
x-volume: &volume
  labels: {shoal.freeze: 20s}

volumes: {postgres: *volume, mariadb: *volume, redis: *volume, sqlite: *volume, worker: *volume}
