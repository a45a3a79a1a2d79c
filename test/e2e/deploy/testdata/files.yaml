# One service for each usual form of a relative bind. TestFilesBesideComposeFile writes the sources.
x-quick: &quick
  mode: global
  update_config: {parallelism: 0, monitor: 1s}

services:
  web:
    image: nginx:1
    ports: ["8080:80"]
    volumes:
      - ./nginx.conf:/etc/nginx/nginx.conf
      - ./html:/www:ro
      - ./robots.txt:/www/below/robots.txt:ro
    deploy: *quick

  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: test}
    volumes:
      - ./init:/docker-entrypoint-initdb.d
      - ./data:/var/lib/postgresql/data
    deploy:
      update_config: {monitor: 1s}

  app:
    image: busybox
    init: true
    user: "7:8"
    command: sleep 1000
    volumes:
      - ./src:/home
      - ./conf:/conf:ro
      - ./src/run:/conf/run:ro
    deploy: *quick

  # An empty folder is a tmpfs, which always runs under runc.
  empty:
    image: busybox
    init: true
    command: sleep 1000
    volumes:
      - ./plugins:/plugins:ro
      - ./src/run:/plugins/run:ro
    deploy:
      update_config: {monitor: 1s}
