# The stack traefik of TestTakeoverOfWordPress. Without IPVS, Docker needs dnsrr and ports in host mode.
version: "3.8"
services:
  proxy:
    image: python:3.11 # for its C library, which some releases of Traefik need
    command:
      - /traefik
      - --entrypoints.web.address=:80
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.refreshseconds=1
      - --global.checknewversion=false
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
      - ${TRAEFIK}:/traefik:ro
    ports:
      - {target: 80, published: 80, mode: host}
    networks: [proxy]
    deploy:
      endpoint_mode: dnsrr
      placement: {constraints: [node.role == manager]}

networks:
  proxy: {external: true}
