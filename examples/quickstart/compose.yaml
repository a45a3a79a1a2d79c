# The site of `sudo make quickstart`. Change it, and deploy it again:
#
#   sudo make shell
#   cd examples/quickstart && shoal deploy

name: demo

services:
  web:
    build: .
    init: true
    hostname: "web-{{.Task.Slot}}.{{.Node.Hostname}}"
    environment:
      GREETING: Hello from Shoal
    ports:
      - "8080:80" # answers on every host
    healthcheck:
      test: nc localhost 80 </dev/null
      interval: 10s
      start_period: 10s
      start_interval: 500ms
    deploy:
      replicas: 3
      update_config:
        order: start-first # no request fails during an update
        monitor: 1s
