# One update_config for all services, as people write it.
x-common: &common
  environment: {VERSION: $VERSION, POSTGRES_PASSWORD: x}
  deploy:
    update_config: {order: start-first, monitor: 1s}

x-health: &health
  start_period: 1m
  start_interval: 500ms

services:
  nginx:
    <<: *common
    image: nginx:1
    ports: ["8080:80"]
  postgres:
    <<: *common
    image: postgres:15
    volumes: ["postgres:/var/lib/postgresql/data"]
    healthcheck: {<<: *health, test: pg_isready -h 127.0.0.1}
  redis:
    <<: *common
    image: redis:7
    command: --appendonly yes
    volumes: ["redis:/data"]
    healthcheck: {<<: *health, test: redis-cli ping}

volumes:
  postgres:
  redis:
