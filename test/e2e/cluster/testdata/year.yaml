# A site for each restart policy, for yearevents_test.go and debian/yearchecks.sh. The program exits with 0 on SIGTERM,
# as most servers do, and never fails.
name: sites

x-site: &site
  image: hello:1
  deploy:
    update_config: {monitor: 100ms}

services:
  default: {<<: *site, ports: ["8001:80"]}
  always: {<<: *site, ports: ["8002:80"], restart: always}
  unless-stopped: {<<: *site, ports: ["8003:80"], restart: unless-stopped}
  on-failure: {<<: *site, ports: ["8004:80"], restart: on-failure}
  one-attempt:
    image: hello:1
    ports: ["8005:80"]
    volumes: ["data:/data"]
    deploy:
      update_config: {monitor: 100ms}
      restart_policy: {condition: any, max_attempts: 1}
  never: {<<: *site, ports: ["8006:80"], restart: "no"}

volumes:
  data:
