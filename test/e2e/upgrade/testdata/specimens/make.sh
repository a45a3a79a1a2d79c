#!/bin/sh
# Fills an empty host with all that a specimen holds, and packs it into the folder $1. TestMakeSpecimen runs this on a
# lab host, with a Git repository at the URL $2 whose CA is in the file $3.
set -eux
out=$1 repository=$2 ca=$3
busybox=/bin/busybox:/bin/busybox:ro

# within runs a command in the task of a service, and repeats it until the task is there.
within() {
	timeout 90 sh -c 'until shoal exec "$0.1" sh -ec "$1"; do sleep 0.5; done' "$@"
}

# The node's certificate lasts for 19 of the root's 20 years. Raft gets a snapshot, and log entries after it.
shoal swarm init --advertise-addr 198.18.0.1 --cert-expiry 166440h --snapshot-interval 100

# A plain service.
shoal network create --driver overlay backend
printf 'secret of notes' | shoal secret create notes-secret -
printf 'config of notes' | shoal config create notes-config -
shoal service create --detach --name notes --network backend \
	--secret source=notes-secret,target=secret --config source=notes-config,target=/config \
	--mount type=bind,source=/bin/busybox,target=/bin/busybox,readonly --mount source=notes,target=/data specimen:1
within notes 'printf "data of notes" >/data/file; chown 70:71 /data/file; chmod 640 /data/file'

# A stack in the mode swarm.
mkdir wiki
printf 'secret of wiki' >wiki/secret.txt
printf 'config of wiki' >wiki/config.txt
cat >wiki/compose.yaml <<END
version: "3.8"
services:
  web:
    image: specimen:1
    ports: ["8080:80"]
    networks: [default, backend]
    volumes: ["$busybox", "data:/data"]
    secrets: [secret]
    configs: [config]
networks:
  backend: {external: true}
volumes:
  data:
secrets:
  secret: {file: secret.txt}
configs:
  config: {file: config.txt}
END
shoal stack deploy --detach -c wiki/compose.yaml wiki
within wiki_web 'printf "data of wiki" >/data/file'

# A stack in the mode compose. Releases differ in what they make of its password, its VOLUME and its external volume.
mkdir shop
printf 'secret of shop' >shop/secret.txt
printf 'password of shop\r\n' >shop/password.txt
printf 'config of shop' >shop/config.txt
echo 'GREETING=from the file' >shop/.env
cat >shop/compose.yaml <<END
name: shop
services:
  db:
    image: specimen-volume:1
    environment:
      GREETING: \${GREETING}
    volumes: ["$busybox", "data:/data", "uploads:/uploads"]
    secrets: [secret, {source: password, target: "env:PASSWORD"}]
    configs: [config]
volumes:
  data:
  uploads: {external: true, name: shop_uploads}
secrets:
  password: {file: password.txt}
  secret: {file: secret.txt}
configs:
  config: {file: config.txt}
END
shoal volume create shop_uploads
(cd shop && shoal env set --no-deploy 'GREETING=from the swarm')
(cd shop && shoal deploy)
within shop_db 'printf "data of shop" >/data/file; printf "state of shop" >/state/file'
within shop_db 'printf "uploads of shop" >/uploads/file'

# A Git deployment.
shoal stack follow --unfenced --ca "$ca" --git "$repository" blog
within blog_web 'printf "data of blog" >/data/file'

# A stack with restore points. The checkpoint's time is over when a test sees it, so it does not age any further. It
# stays because it belongs to one of the two newest revisions.
mkdir cafe
cat >cafe/compose.yaml <<END
services:
  db:
    image: specimen:\${TAG}
    environment:
      RELEASE: \${RELEASE}
    volumes: ["$busybox", "data:/data"]
volumes:
  data:
    labels: {shoal.checkpoint: 1m, shoal.freeze: 20s}
END
(cd cafe && TAG=1 RELEASE=1 shoal deploy)
within cafe_db 'printf "data of release 1" >/data/file'
(cd cafe && TAG=2 RELEASE=2 shoal deploy)
within cafe_db 'printf "data of release 2" >/data/file'
shoal stack rollback --with-data --yes cafe
within cafe_db 'printf "data of the checkpoint" >/data/file'
(cd cafe && TAG=2 RELEASE=3 shoal deploy)
within cafe_db 'printf "data of release 3" >/data/file'

# Backups that never expire, and a restore that sets data aside.
mkdir backup
echo 'open sesame' >backup/password
shoal backup create --all --keep all --password-file backup/password far "$PWD/backup/repository"
for volume in $(shoal volume ls --quiet | grep -v @); do
	timeout 180 sh -c 'until shoal backup ls far | grep -qwF "$0"; do sleep 3; done' "$volume"
done
within notes 'printf "set aside" >/data/file'
shoal volume restore --yes notes
within notes 'test "$(cat /data/file)" = "data of notes"'
shoal swarm backup --to far

# The containers still run, so whoever unpacks the folder finds a host that has lost its power.
systemctl stop shoal
pack="tar --create --sort=name --numeric-owner --xattrs --xattrs-include=* --sparse --one-file-system"
$pack --directory /var/lib/shoal --exclude ./reserve --exclude ./restic-cache . | zstd -19 >"$out/data.tar.zst"
$pack backup | zstd -19 >"$out/backup.tar.zst"
cp -r shop "$out"
