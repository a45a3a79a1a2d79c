services:
  web:
    image: nginx:1
    restart: always
    ports:
      - "8080:80"
    volumes:
      - ./nginx.conf:/etc/nginx/conf.d/default.conf:ro
      - uploads:/var/www/html/uploads:ro
    depends_on:
      - app
    healthcheck:
      test:
        - CMD
        - bash
        - -c
        - exec 3<>/dev/tcp/127.0.0.1/80 && printf 'GET / HTTP/1.0\r\n\r\n' >&3 && head -1 <&3 | grep 200
      interval: 15s
      retries: 3
      start_period: 30s

  app:
    build: .
    restart: always
    environment:
      GREETING: ${GREETING}
      DB_PASSWORD: ${DB_PASSWORD}
    volumes:
      - uploads:/var/www/html/uploads
      - logs:/var/www/html/logs
    depends_on:
      - db

  db:
    image: mariadb:10.11
    restart: always
    environment:
      MARIADB_ROOT_PASSWORD: ${DB_PASSWORD}
      MARIADB_DATABASE: notes
      MARIADB_USER: notes
      MARIADB_PASSWORD: ${DB_PASSWORD}
    volumes:
      - dbdata:/var/lib/mysql

volumes:
  uploads:
  logs:
  dbdata:
