# WordPress with MariaDB, behind HTTPS, with copies on a second node. README.md says how to run it and back it up.

x-health: &health
  interval: 10s
  start_period: 2m
  start_interval: 1s

services:
  web:
    image: wordpress:7
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes:
      - html:/var/www/html
    depends_on:
      db: {condition: service_healthy}
    healthcheck:
      <<: *health
      # A page without the database, whose outage must not restart WordPress too.
      test: curl -fsS -o /dev/null http://localhost/readme.html
    deploy:
      labels:
        shoal.http: ${SITE:?set it to the site's host name, such as blog.example.org}

  db:
    image: mariadb:10.11
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD_FILE: /run/secrets/db_password
      MARIADB_ROOT_PASSWORD_FILE: /run/secrets/db_root_password
    secrets: [db_password, db_root_password]
    volumes:
      - data:/var/lib/mysql
      - dump:/dump
    stop_grace_period: 1m
    healthcheck:
      <<: *health
      test: mariadb-admin ping -h 127.0.0.1 -p"$$(cat /run/secrets/db_root_password)"

# A task runs only where all of its volumes are, so each of them has a copy. The checkpoints can undo an upgrade.
volumes:
  html:
    labels:
      shoal.checkpoint: 24h
      shoal.freeze: 20s
      shoal.copies: "1"
  data:
    labels:
      shoal.checkpoint: 24h
      shoal.freeze: 20s
      shoal.copies: "1"
      shoal.every: 1m
  dump:
    labels:
      shoal.checkpoint: 24h
      shoal.freeze: 20s
      shoal.copies: "1"

secrets:
  db_password:
    file: db_password.txt
  db_root_password:
    file: db_root_password.txt
