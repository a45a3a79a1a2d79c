services:
  web:
    build: .
    restart: unless-stopped
    ports:
      - "8080:8080"
    environment:
      - GREETING=${GREETING}
      - JAVA_TOOL_OPTIONS=-Xmx128m -XX:TieredStopAtLevel=1
    volumes:
      - uploads:/app/uploads
      - logs:/app/logs
    healthcheck:
      test: curl --fail http://localhost:8080/ || exit 1
      interval: 20s
      timeout: 5s
      retries: 3

volumes:
  uploads:
  logs:
