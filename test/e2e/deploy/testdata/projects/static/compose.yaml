services:
  web:
    build: .
    restart: always
    ports:
      - "8080:80"
    environment:
      GREETING: ${GREETING}
    volumes:
      - downloads:/usr/share/nginx/html/downloads
      - logs:/var/log/nginx

volumes:
  downloads:
  logs:
