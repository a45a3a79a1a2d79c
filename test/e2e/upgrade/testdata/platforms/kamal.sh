# Makes what Kamal 2 makes on a server, with the guestbook as its application. Traefik is a mock of kamal-proxy.
docker network create kamal
run() { docker run --detach --restart unless-stopped --network kamal --log-opt max-size=10m "$@"; }

env=$HOME/.kamal/apps/cafe/env
mkdir -p "$env/accessories" "$env/roles" "$HOME/cafe-db/data"
echo POSTGRES_PASSWORD=secret >"$env/accessories/db.env"
echo PGPASSWORD=secret >"$env/roles/web.env"
run --name cafe-db --env-file "$env/accessories/db.env" --label service=cafe-db \
	--volume "$HOME/cafe-db/data:/var/lib/postgresql/data" postgres:15

# Kamal keeps the containers of earlier releases, stopped.
docker build --quiet --tag example/cafe:v2 .
run --name cafe-web-v1 --label service=cafe --label role=web --label destination hello:1
docker stop cafe-web-v1
run --name cafe-web-v2 --hostname 198.18.0.1-0123456789ab --env-file "$env/roles/web.env" \
	--env KAMAL_VERSION=v2 --env PGHOST=cafe-db --env PGUSER=postgres \
	--label service=cafe --label role=web --label destination example/cafe:v2

# Kamal gives the proxy the container's short ID as its target, and the proxy saves that in a volume.
target=$(docker container ls --all --quiet --filter 'name=^cafe-web-v2$')
docker run --rm --interactive --volume kamal-proxy-config:/config busybox tee /config/routes.yml <<END
http:
  routers: {cafe: {rule: "Host(\`www.example.test\`)", service: cafe}}
  services: {cafe: {loadBalancer: {servers: [{url: "http://$target:8000"}]}}}
END
run --name kamal-proxy --publish 80:80 --volume kamal-proxy-config:/config --volume "$TRAEFIK:/traefik:ro" \
	python:3.11 /traefik --entrypoints.web.address=:80 --providers.file.directory=/config --global.checknewversion=false
