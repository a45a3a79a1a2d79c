services:
  web:
    build: .
    command: sh -c "python manage.py migrate --noinput && python -m gunicorn -w 2 -b 0.0.0.0:8000 config.wsgi"
    restart: unless-stopped
    ports:
      - "8080:8000"
    env_file: .env
    volumes:
      - media:/app/media
      - logs:/app/logs
    depends_on:
      db:
        condition: service_healthy
    healthcheck:
      test: ["CMD", "curl", "-f", "http://localhost:8000/"]
      interval: 15s
      timeout: 10s
      retries: 3

  worker:
    build: .
    command: python manage.py process_notes
    restart: unless-stopped
    env_file: .env
    depends_on:
      - db
      - web

  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD}
    volumes:
      - pgdata:/var/lib/postgresql/data
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -h localhost -U postgres"]
      interval: 10s
      timeout: 5s
      retries: 5

volumes:
  media:
  logs:
  pgdata:
