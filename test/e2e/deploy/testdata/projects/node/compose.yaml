services:
  web:
    build: .
    restart: unless-stopped
    ports:
      - "8080:3000"
    environment:
      NODE_ENV: production
      GREETING: ${GREETING}
    volumes:
      - data:/app/data
      - uploads:/app/uploads
      - logs:/app/logs

volumes:
  data:
  uploads:
  logs:
