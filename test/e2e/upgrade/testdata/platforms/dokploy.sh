# Makes what Dokploy makes on a server, with the guestbook as an application and a Compose project beside it. Its
# dashboard is a mock. The lab's kernel may lack IPVS, so all services use dnsrr, as Dokploy's databases always do.
docker network create --driver overlay --attachable dokploy-network
create() { docker service create --quiet --network dokploy-network --endpoint-mode dnsrr "$@"; }

echo dashboard | docker secret create dokploy_postgres_password -
create --name dokploy-postgres --constraint node.role==manager \
	--secret source=dokploy_postgres_password,target=/run/secrets/postgres_password \
	--env POSTGRES_USER=dokploy --env POSTGRES_PASSWORD_FILE=/run/secrets/postgres_password \
	--mount source=dokploy-postgres,target=/var/lib/postgresql/data --detach postgres:15

mkdir -p /etc/dokploy/traefik/dynamic
create --name dokploy --constraint node.role==manager --publish published=3000,target=80,mode=host \
	--secret source=dokploy_postgres_password,target=/run/secrets/postgres_password \
	--mount type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock \
	--mount type=bind,source=/etc/dokploy,target=/etc/dokploy \
	--mount source=dokploy,target=/root/.docker --detach hello:1

cat >/etc/dokploy/traefik/traefik.yml <<END
entryPoints: {web: {address: ":80"}}
global: {checkNewVersion: false, sendAnonymousUsage: false}
providers:
  swarm: {exposedByDefault: false}
  docker: {exposedByDefault: false, network: dokploy-network}
  file: {directory: /etc/dokploy/traefik/dynamic}
END
cat >/etc/dokploy/traefik/dynamic/cafe-web-x1y2z3.yml <<'END'
http:
  routers: {cafe: {rule: "Host(`www.example.test`)", service: cafe}}
  services: {cafe: {loadBalancer: {servers: [{url: "http://cafe-web-x1y2z3:8000"}]}}}
END
# Traefik needs the C library of some image.
docker run --detach --name dokploy-traefik --restart always --network dokploy-network --publish 80:80 \
	--volume /etc/dokploy/traefik/traefik.yml:/etc/traefik/traefik.yml \
	--volume /etc/dokploy/traefik/dynamic:/etc/dokploy/traefik/dynamic \
	--volume /var/run/docker.sock:/var/run/docker.sock \
	--volume "$TRAEFIK:/traefik:ro" python:3.11 /traefik

# An application's image is built on the server, and is in no registry.
password='a $b "c" #d'
docker build --quiet --tag cafe-web-x1y2z3:latest .
create --name cafe-db-a1b2c3 --env POSTGRES_USER=cafe --env "POSTGRES_PASSWORD=$password" \
	--mount source=cafe-db-a1b2c3-data,target=/var/lib/postgresql/data postgres:15
create --name cafe-web-x1y2z3 --env PGHOST=cafe-db-a1b2c3 --env PGUSER=cafe --env "PGPASSWORD=$password" \
	cafe-web-x1y2z3:latest

# A Compose project's domain is in its labels, which Traefik reads through Docker's socket.
docker compose --project-name wiki-d4e5f6 --file - up --detach <<'END'
services:
  web:
    image: hello:1
    networks: [default, dokploy-network]
    labels:
      traefik.enable: "true"
      traefik.http.routers.wiki.rule: Host(`wiki.example.test`)
      traefik.http.services.wiki.loadbalancer.server.port: "80"
networks:
  dokploy-network: {external: true}
END
