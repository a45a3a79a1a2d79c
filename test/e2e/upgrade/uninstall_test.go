package upgrade_test

import (
	"fmt"
	"path/filepath"
	"regexp"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// othersThings is what an administrator has on a machine before Shoal. It looks like Shoal's, or is in its way.
const othersThings = `
ip link add shoal-backup type veth peer name shoal-0peer
ip rule add priority 300 from 192.0.2.1 table 201
nft add table inet shoal_firewall
nft add table ip filter
nft add chain ip filter DOCKER-USER
nft 'add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }'
nft add rule ip filter FORWARD jump DOCKER-USER
echo 0 >/proc/sys/net/ipv4/ip_forward
echo 0 >/proc/sys/net/ipv4/conf/all/accept_redirects
mkdir -p /usr/local/share/man/man1 /var/lib/precious /var/lib/disk
echo .TH SHOAL-TOOL | gzip >/usr/local/share/man/man1/shoal-tool.1.gz
cp /usr/bin/sleep /usr/local/bin/shoal-tool
shoal-tool 1000 >/dev/null 2>&1 &
echo kept | tee /var/lib/precious/file >/var/lib/disk/file`

// workload uses every part that leaves something on a machine. The container db ends cleanly only by its own signal.
const workload = `
shoal network create -d overlay --opt encrypted secret
shoal network create --ipv6 -o com.docker.network.bridge.name=mybridge named
shoal edge enable --email ops@example.test --ca https://127.0.0.1:1/directory
shoal service create -qd --name web --mode global --network secret -p 8000:80 hello:1
shoal volume create -o type=none -o o=bind -o device=/var/lib/precious precious
shoal volume create disk
mount --bind /var/lib/disk /var/lib/shoal/engine/volumes/disk/_data
shoal run -d --name db --restart unless-stopped --network named --stop-signal USR1 -v data:/data -v precious:/precious \
	busybox sh -c 'trap "echo clean >>/data/ends; exit" USR1; touch /data/ready; sleep 1000 & wait'
shoal run -d --name deaf --stop-timeout 0 busybox sleep 1000
shoal run -d --name paused hello:1
shoal pause paused
check "the service runs" 2/2 shoal service ls
check "and is published" hostname: curl -sm 2 198.18.0.2:8000
check "db is ready" ready shoal exec db ls /data
check "the edge runs" shoal-edge machine_state
check "Docker's chain has Shoal's rules" firewall=manage nft list chain ip filter FORWARD`

var checkCall = regexp.MustCompile(`(?m)^\s*(check|machine_state).*$`)

// TestUninstall takes Shoal off the two machines of a swarm, with a daemon that runs and one that is broken.
func TestUninstall(t *testing.T) {
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 2, Off: true}).BootBare(2)
	bundledClient := filepath.Join(e2e.LaptopDir(lt.Lab), "shoal")
	on := func(n int, script string, words ...string) {
		t.Helper()
		const prelude = "cd %q; . test/debian/check.sh; . test/debian/uninstall.sh; cd /\n"

		// These functions expect commands to fail, which sh -e allows on the left of ||.
		script = checkCall.ReplaceAllString(script, "$0 || exit")
		lt.OnMachine(n, fmt.Sprintf(prelude, lt.Root)+script, words...)
	}

	for n := 1; n <= 2; n++ {
		on(n, othersThings+"\nmachine_state >/run/before\nmkdir /etc/shoal\n"+
			`echo '{"firewall": "manage"}' >/etc/shoal/daemon.json`)
	}
	lt.Run("shoal up root@198.18.0.1 root@198.18.0.2")
	on(1, workload)

	lt.Expect(1, "ssh root@198.18.0.1 shoal uninstall", "shoal node retire", e2e.NothingChanged)
	lt.Expect(1, "ssh root@198.18.0.1 shoal run --rm --privileged --pid host --network host busybox "+
		"nsenter -t $(cat "+lt.Host(1).PIDFile+") -m /usr/local/bin/shoal uninstall -f", "would end with it")
	lt.Expect(1, "ssh admin@198.18.0.1 shoal uninstall -f", "needs root")
	lt.Expect(1, "ssh root@198.18.0.1 shoal uninstall -f --purge", "1 volume:\n  data\n", "link:\n  disk\n  precious\n",
		"add --yes", e2e.NothingChanged)

	// Without --purge, a later installation goes on with the swarm and the data.
	on(1, `shoal uninstall --force
		test -z "$(set +e; machine_state | diff /run/before - | grep '^[<>]' | grep -v '/var/lib/shoal\|/etc/shoal')"
		cat /var/lib/shoal/engine/volumes/disk/_data/file`,
		"Stopped 4 containers; 1 had to be killed", "stay, for a later installation", "kept")
	lt.Run("shoal up root@198.18.0.1", "has kept its data and its swarm", "already a manager")
	on(1, `check "db is back" clean shoal exec db cat /data/ends
		check "and the service" hostname: curl -sm 2 198.18.0.1:8000`)

	// The other machine loses its daemon, its shims, its records and a valid configuration.
	on(2, `shoal ps --quiet --no-trunc >/run/ids
		kill -KILL $(cat /run/systemd/pid)
		for p in /proc/[0-9]*; do [ ! $p/cwd -ef /run/shoal/c/s ] || kill -KILL ${p#/proc/}; done
		echo damaged >/var/lib/shoal/engine/containerd/io.containerd.metadata.v1.bolt/meta.db
		echo '{"firewall": "manage", "unknown": 1, "mtu": []}' >/etc/shoal/daemon.json
		! shoal uninstall
		check_uninstall /run/before --force
		test -z "$(find /sys/fs/cgroup -name "$(head -n 1 /run/ids)" 2>/dev/null)"`, "shoal node retire")

	on(1, `shoal node rm --force node2
		check_uninstall /run/before
		cat /var/lib/precious/file /var/lib/disk/file
		`+bundledClient+` uninstall --purge --yes`, "The swarm ends with it", "kept\nkept", "This machine has no daemon")
}
