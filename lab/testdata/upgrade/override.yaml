services:
  web:
    environment: [NUMBER=4, EXTRA=1]
    ports: ["7000:82"]
    volumes: [".:/added:ro"]
    extra_hosts: ["aa:10.1.1.3"]
    deploy: {replicas: 3, labels: {team: a}}
  db:
    networks: [front]
