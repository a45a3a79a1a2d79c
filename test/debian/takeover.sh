# Shoal beside a Docker swarm with a routing mesh, which needs IPVS, and a takeover there and back. run.sh sources this.
#
# node1 runs Debian 13's Docker and leads both swarms. node2 runs Debian 12's.
disks=$PWD/bin/debian/docker
. test/debian/check.sh
. test/debian/rented.sh
rent_two
set +e

get() { curl -fsS -m 10 "http://203.0.113.$1"; }
await_boot() {
	check "node$1 has booted" running \
		ssh -o ConnectionAttempts=100 "root@203.0.113.$1" systemctl is-system-running --wait
}

# check_shop NOTES CLIENT...: on both machines, the client's swarm answers with the secret and the notes.
check_shop() {
	notes=$1
	shift
	id=$("$@" service inspect -f '{{.ID}}' shop_web)
	for n in 1 2; do
		check "$* serves web on node$n" "$id sesame $notes." get $n:8080/cgi-bin/note
		check "and db" "sesame $notes." get $n:8081/cgi-bin/note
	done
}

check_own() { for n in 1 2; do check "Shoal's own service answers on node$n" own get $n:9090/; done; }

# held_by_docker N prints which of the shop's ports dockerd has bound, and for which it has rules.
held_by_docker() {
	bound=$(on "$1" ss -Htlnp | grep dockerd | grep -o ':808[01]' | sort -u | xargs)
	ruled=$(on "$1" iptables-save | grep DOCKER-INGRESS | grep -o 'port 808[01]' | sort -u | xargs)
	echo "[$bound] [$ruled]"
}

must publish bin "$current"
must sh -c "curl -fsSL $site/install.sh | sh -s -- $current"
for n in 1 2; do
	await_boot $n
	must on $n 'echo nameserver 203.0.113.254 >/etc/resolv.conf' # or Docker would choose public ones
	must on $n install -D /dev/stdin /etc/docker/daemon.json <<-'JSON' # for log-opts, the takeover restarts shoald
		{"registry-mirrors": ["http://203.0.113.254:5000"], "log-opts": {"max-size": "1m"}}
	JSON
	must on $n systemctl restart docker
	show on $n docker --version
done

# Docker's swarm
must on 1 docker swarm init --advertise-addr 203.0.113.1
must on 2 docker swarm join --token "$(on 1 docker swarm join-token -q worker)" 203.0.113.1
must on 1 'printf sesame | docker secret create key -'
must on 1 docker config create ask - <<'CGI'
#!/bin/sh
printf '\r\n%s %s' "$SERVICE" "$(wget -qO- "http://db/cgi-bin/note?$QUERY_STRING")"
CGI
must on 1 docker config create note - <<'CGI'
#!/bin/sh
echo $QUERY_STRING >>/data/notes
printf '\r\n%s.' "$(cat /run/secrets/key) $(xargs </data/notes)"
CGI
must on 1 docker stack deploy --detach=false -c - shop <test/debian/takeover.yaml
check "Docker's stack has started" sesame get 2:8080/cgi-bin/note
must get '2:8080/cgi-bin/note?one'
check_shop one on 1 docker
for n in 1 2; do check "Docker holds its ports on node$n" "[:8080 :8081] [port 8080 port 8081]" held_by_docker $n; done

# Beside it
show patiently shoal up root@203.0.113.1 root@203.0.113.2
must on 1 'docker pull busybox && docker save busybox | shoal load' # the takeover brings the mirror
must shoal service create -d --name own -p 9090:80 --constraint node.hostname==node1 --no-resolve-image busybox \
	sh -c 'trap exit TERM; echo own >index.html; httpd; sleep 9999 & wait'
check_own
check_shop one on 1 docker
check "a port of Docker's mesh is refused" "by Docker's process dockerd" \
	shoal service update -d --publish-add 8080:80 own

# There
show shoal takeover --yes shop
check_shop one shoal
check "Shoal has Docker's mirror" 203.0.113.254:5000 on 2 cat /etc/shoal/daemon.json
for n in 1 2; do check "Docker has let go on node$n" "[] []" held_by_docker $n; done
must get '2:8080/cgi-bin/note?two'

# Back
show shoal takeover --yes --undo shop
check_shop "one two" on 1 docker
check_own
must get '2:8080/cgi-bin/note?three'

# For good
show shoal takeover --yes
switch_off=$(echo "$shown" | grep '^ *systemctl')
for n in 2 1; do show on $n "$switch_off"; done
check_shop "one two three" shoal

# /run is empty after a boot.
for n in 1 2; do on $n 'touch /run/before && systemctl reboot'; done
for n in 1 2; do
	check "node$n has rebooted" rebooted \
		ssh -o ConnectionAttempts=200 -o ConnectTimeout=5 root@203.0.113.$n '[ -e /run/before ] || echo rebooted'
	await_boot $n
	check "Docker stays off on node$n" "[inactive inactive]" \
		on $n 'echo "[$(systemctl is-active docker.service docker.socket | xargs)]"'
done
check_shop "one two three" shoal
check_own
for n in 1 2; do show on $n shoal doctor; done
