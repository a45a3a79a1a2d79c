# The site of `sudo make quickstart`. Change it, and deploy it again:
#
#   sudo make shell
#   shoal stack deploy --wait -c examples/quickstart/compose.yaml demo

services:
  web:
    image: busybox
    command: httpd -f -v -h /www
    init: true
    hostname: "web-{{.Task.Slot}}.{{.Node.Hostname}}"
    environment:
      GREETING: Hello from Shoal
    ports:
      - "8080:80" # answers on every host
    configs:
      - source: page
        target: /www/cgi-bin/index.cgi
        mode: 0555
    healthcheck:
      test: nc localhost 80 </dev/null
      interval: 10s
      start_period: 10s
      start_interval: 500ms
    deploy:
      replicas: 3
      update_config:
        order: start-first # no request fails during an update

configs:
  page:
    file: page.sh
