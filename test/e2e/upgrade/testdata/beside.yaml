# A stack that is deployed to Docker, imported and deployed again; see beside_test.go. Its services use no virtual
# address, since the lab's kernel may lack IPVS.
version: "3.8"
services:
  plain:
    image: hello:1
    deploy: {endpoint_mode: dnsrr}
  full:
    image: hello:1
    environment: {B: "2", A: "1"}
    stop_grace_period: 1s
    healthcheck: {disable: true}
    sysctls: {net.core.somaxconn: 512}
    cap_drop: [NET_RAW]
    ulimits: {nofile: 2048}
    extra_hosts: ["other:192.0.2.1"]
    logging: {driver: json-file, options: {max-size: 1m}}
    networks: {default: {aliases: [also]}, back: {}}
    configs: [{source: note, target: /note}]
    secrets: [note]
    volumes: [data:/data, /etc/hostname:/host:ro, {type: tmpfs, target: /tmp}]
    deploy:
      endpoint_mode: dnsrr
      labels: {team: shop}
      placement: {constraints: [node.role==manager], preferences: [spread: node.labels.zone]}
      resources: {limits: {memory: 64M, cpus: "0.5"}, reservations: {memory: 8M}}
      restart_policy: {condition: on-failure, delay: 1s}
      update_config: {order: stop-first, delay: 1s}
  once:
    image: busybox
    command: ["true"]
    deploy: {endpoint_mode: dnsrr, restart_policy: {condition: none}}
networks: {back: {}}
volumes: {data: {}}
configs: {note: {file: ./note}}
secrets: {note: {file: ./note}}
