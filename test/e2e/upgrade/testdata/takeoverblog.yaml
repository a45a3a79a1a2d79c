# The stack blog of TestTakeoverOfWordPress. Its volumes are wherever Docker happens to put the tasks.
version: "3.8"
services:
  web:
    image: wordpress:7
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes: ["html:/var/www/html"]
    networks: [default, proxy]
    deploy:
      endpoint_mode: dnsrr
      labels:
        traefik.enable: "true"
        traefik.swarm.network: proxy
        traefik.http.routers.blog.rule: Host(`www.example.test`)
        traefik.http.services.blog.loadbalancer.server.port: "80"

  db:
    image: mariadb:10.11
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD_FILE: /run/secrets/db_password
      MARIADB_ROOT_PASSWORD_FILE: /run/secrets/db_root_password
    secrets: [db_password, db_root_password]
    volumes: ["data:/var/lib/mysql"]
    stop_grace_period: 1m
    healthcheck:
      test: mariadb-admin ping -h 127.0.0.1 -p"$$(cat /run/secrets/db_root_password)"
      interval: 2s
      start_period: 2m
    deploy:
      endpoint_mode: dnsrr

networks:
  proxy: {external: true}

volumes:
  html:
  data:

secrets:
  db_password: {file: db_password}
  db_root_password: {file: db_root_password}
