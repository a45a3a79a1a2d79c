services:
  web:
    build: .
    restart: always
    ports:
      - "8080:80"
    environment:
      GREETING: ${GREETING}
    volumes:
      - logs:/var/log/nginx

volumes:
  logs:
