name: shop
services:
  web:
    build: .
    init: true
    ports: ["8080:80"]
    volumes: ["data:/data"]
    deploy:
      resources: {limits: {memory: 32m}}
      update_config: {monitor: 1s}
volumes: {data: {}}
