# Programs that remember their host name or their peers' addresses, or that check a file's mode. The file has nothing
# that Docker Compose does not need: no hostname, no endpoint_mode and no placement.
x-common: &common
  restart: unless-stopped
  env_file: settings.env
services:
  rabbitmq:
    <<: *common
    image: rabbitmq:3
    volumes: ["rabbitmq:/var/lib/rabbitmq"]
  primary:
    <<: *common
    image: mariadb:10.11
    command: --server-id=1 --log-bin
    volumes: ["primary:/var/lib/mysql"]
  replica:
    <<: *common
    image: mariadb:10.11
    command: --server-id=2
    depends_on: [primary]
    volumes: ["replica:/var/lib/mysql"]
  postgres:
    <<: *common
    image: postgres:15
    command: -c ssl=on -c ssl_cert_file=/server.crt -c ssl_key_file=/server.key
    volumes: ["postgres:/var/lib/postgresql/data", "./server.crt:/server.crt:ro", "./server.key:/server.key:ro"]

  # Redis and Sentinel write their roles and their peers' addresses into their configuration.
  redis1: &redis
    <<: *common
    image: redis:7
    entrypoint: [sh, -c, '[ -e redis.conf ] || echo "$$CONFIG" >redis.conf; exec entrypoint "$$@"', sh]
    command: redis-server /data/redis.conf --appendonly yes --repl-diskless-sync-delay 0
    volumes: ["redis1:/data"]
  redis2:
    <<: *redis
    environment: {CONFIG: replicaof redis1 6379}
    depends_on: [redis1]
    volumes: ["redis2:/data"]
  sentinel:
    <<: *redis
    command: redis-server /data/redis.conf --sentinel
    environment:
      CONFIG: |
        sentinel resolve-hostnames yes
        sentinel monitor main redis1 6379 1
        sentinel down-after-milliseconds main 10000
        sentinel failover-timeout main 20000
    depends_on: [redis1, redis2]
    volumes: ["sentinel:/data"]
volumes:
  rabbitmq:
  primary:
  replica:
  postgres:
  redis1:
  redis2:
  sentinel:
