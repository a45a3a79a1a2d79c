services:
  web:
    build: .
    command: python -m gunicorn -w 2 -b 0.0.0.0:8000 shop:application
    restart: unless-stopped
    ports:
      - {published: 8080, target: 8000, app_protocol: http}
    depends_on:
      migrate: {condition: service_completed_successfully}
      queue: {condition: service_started}

  worker:
    build: .
    command: python worker.py
    restart: unless-stopped
    volumes:
      - results:/results
    depends_on:
      migrate: {condition: service_completed_successfully}
      queue: {condition: service_started}

  migrate:
    build: .
    command: python migrate.py
    depends_on:
      db: {condition: service_healthy}

  queue:
    image: redis:7
    restart: unless-stopped

  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: notes
    volumes:
      - pgdata:/var/lib/postgresql/data
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -U postgres"]
      interval: 10s

volumes:
  pgdata:
  results:
