# run.sh runs this in the VM at its first and second boot. It stops at the first failed check.
set -u
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

. /share/check.sh

cgroup() { cat "/sys/fs/cgroup$(cut -d: -f3 "/proc/$(shoal inspect "$1" --format '{{.State.Pid}}')/cgroup")/$2"; }
waste='x=$(head -c 100000000 /dev/zero | tr "\0" x)' # exceeds the memory limit

if [ -e /root/been-here ]; then
	check "a container is back after a reboot" running shoal inspect keep --format '{{.State.Status}}'
	check "one that a user stopped is not" exited shoal inspect stopped --format '{{.State.Status}}'
	check "a swarm of one is back" "Ready Leader" shoal node ls --format '{{.Status}} {{.ManagerStatus}}'
	check "its service too" 1/1 shoal service ls --format '{{.Replicas}}'
	check "and the edge" hostname: curl -sm 3 -H 'Host: web.test' 127.0.0.1
	check "only the shutdown was taken for one" "times: 1." sh -c \
		'echo "times: $(journalctl -b -1 -u shoal | grep -c "the machine is shutting down")."'
	check "the history" "eater.1 on debian was killed" shoal top --since 1d
	check "and the kept logs" "last words" shoal logs --swarm --since 1d service:busy

	cd /root/shoal || exit 1
	packages=/share/packages
	. /share/package.sh
	. /share/deploy.sh
	exit 0
fi
touch /root/been-here

cp -r /share/shoal /root/shoal && cd /root/shoal || exit 1
mkdir /etc/shoal && sed 's/^{/{"metrics-addr": "127.0.0.1:9323",/' dist/daemon.json >/etc/shoal/daemon.json
must bin/shoal setup --from /share/current --timeout 3m

check "systemd runs the daemon" "active (running)" systemctl status shoal --no-pager
check "the doctor sees the kernel's WireGuard" "by the kernel's WireGuard" shoal doctor
check "control groups are version 2, by systemd" "systemd 2" shoal info --format '{{.CgroupDriver}} {{.CgroupVersion}}'
check "what confines containers" '["name=apparmor","name=seccomp,profile=builtin","name=cgroupns"]' shoal info --format '{{json .SecurityOptions}}'
for i in bin/images/*/; do
	tar -C "$i" -cf /tmp/image.tar . && shoal load -q -i /tmp/image.tar >/dev/null
done

shoal run -d --name keep --restart unless-stopped -m 64m --memory-swap 96m --cpus 0.5 --pids-limit 30 --cpuset-cpus 1 busybox:latest sleep 100000 >/dev/null
check "limit of memory" 67108864 cgroup keep memory.max
check "limit of swap" 33554432 cgroup keep memory.swap.max
check "limit of CPU time" "50000 100000" cgroup keep cpu.max
check "limit of processes" 30 cgroup keep pids.max
check "processors" 1 cgroup keep cpuset.cpus
shoal update -m 80m keep >/dev/null
check "a limit that is changed" 83886080 cgroup keep memory.max
check "AppArmor's profile" "docker-default (enforce)" shoal exec keep cat /proc/1/attr/current
printf 'FROM busybox\nRUN cat /proc/self/attr/current >/profile\n' | shoal build -q -t built:1 - >/dev/null
check "that of a build's steps" "docker-default (enforce)" shoal run --rm built:1 cat /profile
shoal pause keep >/dev/null
check "pause" 1 cgroup keep cgroup.freeze
shoal unpause keep >/dev/null

shoal run --name eater -m 20m --memory-swap 20m busybox:latest sh -c "$waste"
check "an end for want of memory is named" "true 137" shoal inspect eater --format '{{.State.OOMKilled}} {{.State.ExitCode}}'
must shoal run -d --name nested --privileged -m 100m busybox:latest sh -c \
	'mkdir /sys/fs/cgroup/mine && echo 0 >/sys/fs/cgroup/mine/cgroup.procs; cat /proc/self/cgroup; exec sleep 100000'
check "a privileged container can make control groups of its own" 0::/mine shoal logs nested
check "and is still measured as a whole" "/ 100MiB 1" shoal stats --no-stream --format '{{.MemUsage}} {{.PIDs}}' nested
must shoal rm -f nested

pid=$(shoal inspect keep --format '{{.State.Pid}}')
systemctl restart shoal
check "a container outlives the daemon's restart" "$pid" shoal inspect keep --format '{{.State.Pid}}'
shoal run -d --name stopped --restart unless-stopped busybox:latest sleep 100000 >/dev/null
shoal stop -t 0 stopped >/dev/null

. /share/runtimes.sh
. /share/apparmor.sh
. /share/doctor.sh
. /share/volumes.sh

# Networks on host interfaces, which a developer's kernel may not support. Tests skipped there must run here.
parents=$(/share/overlay.test -test.v -test.run 'TestMacvlan|TestParentsThatAreMade')
case "$parents" in
*SKIP* | *FAIL*) echo "FAILED: $parents"; exit 1 ;;
*PASS*) echo "ok: networks of the drivers macvlan and ipvlan, on VLANs and on nothing" ;;
*) echo "FAILED: the tests did not run: $parents"; exit 1 ;;
esac

shoal swarm init --advertise-addr 127.0.0.1 >/dev/null
. /share/usage.sh
shoal service create --quiet --detach --name web -p 8000:80 --mount \
	'type=volume,source=shared,target=/data,volume-driver=local,volume-opt=type=nfs,volume-opt=device=:/,"volume-opt=o=addr=127.0.0.1,nfsvers=4"' \
	hello:1 2>/dev/null >/dev/null
check "a service runs" 1/1 shoal service ls --format '{{.Replicas}}'
check "with a volume of its own on the server" "1 mounted" mounts
must systemctl restart shoal # which is no shutdown: see the second boot
check "and goes on through a restart of the daemon" 1/1 shoal service ls --format '{{.Replicas}}'
. /share/upgrade.sh
. /share/firewalls.sh

# Two hosts in the VM: an encrypted network over kernel WireGuard, and SCTP through the routing mesh.
bin/lab up -nodes 2 >/tmp/lab.log 2>&1 || { cat /tmp/lab.log; exit 1; }
on() { n=$1; shift; DOCKER_HOST=unix:///root/shoal/.lab/node$n/shoal.sock shoal "$@"; }
on 1 swarm init --advertise-addr 198.18.0.1 >/dev/null
on 2 swarm join --token "$(on 1 swarm join-token -q worker)" 198.18.0.1:2377 >/dev/null
on 1 network create -d overlay --opt encrypted safe >/dev/null
on 1 service create --quiet --detach --name web --network safe --mode global -p 9000:9000/sctp hello:1 >/dev/null
on 1 service create --quiet --detach --name asks --network safe --constraint node.hostname==node2 busybox:latest sleep 100000 >/dev/null
check "tasks on both hosts" 2/2 on 1 service ls --filter name=web --format '{{.Replicas}}'
check "a name on the encrypted network" "Name:" on 1 exec asks.1 nslookup tasks.web
away=$(on 1 inspect "$(on 1 ps -q --filter name=web)" --format '{{.NetworkSettings.Networks.safe.IPAddress}}')
check "only WireGuard carries a request to the other host" "sealed [7946]" nsenter --net=/run/netns/shoal-node2 \
	python3 /share/wire.py shoal -H unix:///root/shoal/.lab/node1/shoal.sock exec asks.1 wget -qO- "http://$away/?in-the-clear"
for n in 1 2; do
	pid=$(on $n inspect "$(on $n ps -q --filter name=web)" --format '{{.State.Pid}}')
	nsenter --net="/proc/$pid/ns/net" python3 /share/sctp.py serve &
done
check "SCTP through the mesh, with the client's address" "198.18.0.250 198.18.0.250 198.18.0.250 198.18.0.250" \
	nsenter --net=/run/netns/shoal-client python3 /share/sctp.py 198.18.0.1 198.18.0.2 198.18.0.1 198.18.0.2
bin/lab down >/dev/null
