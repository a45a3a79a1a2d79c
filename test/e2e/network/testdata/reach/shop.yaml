# Each container only holds a network namespace, in which the test listens and sends.
x-party: &party
  image: busybox
  command: sleep 9999
  deploy: {mode: global}

services:
  web:
    <<: *party
    networks: [front]
    ports: ["8001:7777", "8001:7777/udp"]
  db:
    <<: *party
    networks: [back]

networks:
  front: {external: true}
  back:
