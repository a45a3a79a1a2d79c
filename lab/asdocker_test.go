package lab_test

import (
	"testing"

	"shoal.dev/shoal/lab"
)

// TestAsDocker passes the path of Docker's socket from a real dockerd to Shoal and back. The machine has its own /run.
func TestAsDocker(t *testing.T) {
	const (
		up      = "shoal up --as-docker root@198.18.0.1"
		version = "docker1 version --format '{{.Server.Version}}'"
		isShoal = version + " | grep 29.0.0-shoal"
	)

	lt := newTestLabWith(t, lab.Options{Nodes: 1, Off: true}).bootWithoutIPv6(1, 1)
	lt.run("docker1 swarm leave --force && " +
		"docker1 run -d --name tool --stop-signal KILL -v /var/run:/host:ro busybox sleep 1000")
	lt.expect(1, up+" --force", "dockerd is running", "systemctl disable --now")
	lt.run("shoal up root@198.18.0.1")
	lt.run("shoal takeover --yes --force --container tool", "finds Shoal's socket", "shoal up --as-docker USER@HOST")

	lt.check(lt.StopDocker(t.Context(), 1))
	lt.onMachine(1, "touch /run/systemd/docker.socket")
	lt.expect(1, up, "docker.socket is enabled")
	lt.run("ssh root@198.18.0.1 rm /run/systemd/docker.socket && "+up+" --dry-run && ! "+version, "would serve")
	lt.run(up+" && "+isShoal, "serves /run/docker.sock")
	lt.run(up+" --dry-run", "Nothing would change")

	// Prometheus' guide binds both the socket and its folder.
	lt.run("docker1 run -d --name both --stop-signal KILL -v /var/run:/var/run " +
		"-v /var/run/docker.sock:/var/run/docker.sock:ro busybox sleep 1000")
	lt.onMachine(1, `systemctl restart shoal
		test $(shoal exec tool stat -c %i /host/docker.sock) = $(stat -c %i /run/shoal/tools.sock)
		test $(shoal exec both stat -c %i /var/run/docker.sock) = $(stat -c %i /run/shoal/tools.sock)
		systemctl stop shoal
		test ! -e /run/docker.sock
		systemctl start shoal`)

	lt.check(lt.StartDocker(t.Context(), 1))
	lt.onMachine(1, "systemctl restart shoal")
	lt.run(version+" && ! "+isShoal+" && shoal doctor | grep as-docker", "is not Shoal's")
	lt.await("the node is back", "shoal node ls | grep Ready")
	lt.run("shoal takeover --undo --yes --force --container tool")
	lt.onMachine(1, "! grep as-docker /etc/shoal/daemon.json")

	// Outside a swarm, a daemon that is installed restarts for the setting.
	lt.check(lt.StopDocker(t.Context(), 1))
	lt.run("shoal swarm leave --force && " + up + " --new && " + isShoal)
	lt.onMachine(1, `kill -KILL $(cat /run/systemd/pid)
		shoal uninstall --force --purge --yes
		test ! -e /run/docker.sock`)

	lt.run(up + " --new && " + isShoal)
}
