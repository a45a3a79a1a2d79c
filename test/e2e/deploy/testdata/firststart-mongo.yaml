# The temporary servers pass the usual ping, and load data for longer than a healthy task gets for its port.
x-mongo: &mongo
  image: mongo:8
  volumes: ["${MONGODB}:/opt/mongodb:ro"]
  configs: [{source: seed, target: /docker-entrypoint-initdb.d/seed.py}]

services:
  published:
    <<: *mongo
    ports: ["27017:27017"]
    healthcheck: {test: [CMD, mongo-eval, db.command("ping")], interval: 5s, start_period: 5m}
  private:
    <<: *mongo
    healthcheck: {test: [CMD, mongo-eval, db.command("ping")], interval: 1h}

  # The migration has one try.
  migrate:
    image: mongo:8
    command:
      - sh
      - -ec
      - for host in published private; do mongo-eval 'assert db.seed.find_one("last")' $$host; done
    restart: "no"
    depends_on: {published: {condition: service_healthy}, private: {condition: service_healthy}}
  web:
    image: hello:1
    depends_on: {migrate: {condition: service_completed_successfully}}

configs:
  seed:
    content: |
      import time
      end = time.monotonic() + 20
      while time.monotonic() < end:
          db.seed.insert_one({})
      db.seed.insert_one({"_id": "last"})
