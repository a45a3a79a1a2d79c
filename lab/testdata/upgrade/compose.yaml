# Forms that 0.2.0 read correctly, for TestUpgradeKeepsStacks. No later version may read them otherwise.
x-common: &common
  image: hello:${TAG:-2}
  stop_grace_period: 1s

services:
  web:
    <<: *common
    build: .
    container_name: front
    links: ["db:database"]
    security_opt: ["no-new-privileges:true"]
    pull_policy: daily
    hostname: web${COMPOSE_PROJECT_NAME}
    env_file: [web.env]
    environment:
      UNSET: ${UNSET:-fallback}
      EMPTY: ${EMPTY-fallback}
      PRICE: $$5
      NUMBER: 3
      TAG:
    ports: ["8080:80", {target: 81, published: 8081, protocol: udp}]
    networks: {front: {aliases: [www]}, back: }
    secrets: [token, {source: token, target: again, mode: 0400, uid: "1"}]
    extra_hosts: ["b:10.1.1.2", "a:10.1.1.1"]
    ulimits: {nofile: {soft: 1000, hard: 2000}}
    cap_drop: [MKNOD, CHOWN]
    volumes:
      - .:/short:ro
      - {type: bind, source: ., target: /named, read_only: true, bind: {propagation: rprivate}}
      - {type: bind, source: ., target: /empty, read_only: true, bind: {}}
      - {type: tmpfs, target: /scratch, tmpfs: {size: 1000000}}
    deploy:
      restart_policy: {delay: 1s}
      update_config: {parallelism: 2, order: start-first}
      labels:
        - traefik.http.routers.web.rule=Host(`www.example.test`)
        - traefik.http.services.web.loadbalancer.server.port=80

  db:
    <<: *common
    volumes: ["data:/data"]
    networks: [back]
    deploy:
      restart_policy: {condition: on-failure, max_attempts: 3}
      update_config: {order: start-first}

  setup:
    <<: *common
    networks: [back]

  waiting:
    <<: *common
    networks: [back]
    depends_on: {setup: {condition: service_completed_successfully}}

  nightly:
    image: busybox
    deploy:
      mode: replicated-job
      labels: {shoal.schedule: "0 2 29 2 *"}

networks: {front: , back: }

volumes:
  data:
    labels: {shoal.copies: "1", shoal.every: 5s}

secrets:
  token: {file: web.env}
