# A proxy that is ready long before its application, and a worker whose jobs use no CPU.
x-sleeps: &sleeps
  update_config: {monitor: 1s}
  labels: {shoal.sleep-after: 20s}

services:
  proxy:
    image: nginx:1
    depends_on: [app]
    entrypoint: [sh, -c]
    command:
      - |
        echo 'events {} http { access_log off; server { location / { proxy_pass http://app:8000; } } }' >/tmp/conf
        exec nginx -c /tmp/conf -g 'daemon off;'
    deploy:
      <<: *sleeps
      labels: {shoal.sleep-after: 20s, shoal.http: "http://shop.example.test"}
  app:
    image: busybox
    init: true
    command: [sh, -c, "sleep 15; echo the page >/tmp/index.html; exec httpd -f -p 8000 -h /tmp"]
    deploy: *sleeps
  redis:
    image: redis:7
    deploy: *sleeps
  worker:
    image: redis:7
    init: true
    entrypoint: [sh, -c]
    command:
      - |
        while sleep 1; do
          job=$$(redis-cli -h redis lpop jobs 2>/dev/null) && [ -n "$$job" ] || continue
          sleep 8
          case $$job in
            log*) echo "$$job" ;;
            file*) echo "$$job" >"/results/$$job" ;;
            call*) redis-cli -h ${OUTSIDE} -p 2379 set "$$job" "a mail that is long enough to be one" >/dev/null 2>&1 ;;
          esac
          redis-cli -h redis incr done >/dev/null
        done
    healthcheck: {test: "date | tee /results/health", interval: 5s}
    volumes: ["results:/results"]
    deploy: *sleeps

volumes:
  results:
