package upgrade_test

import (
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestAsDocker passes the path of Docker's socket from a real dockerd to Shoal and back. The machine has its own /run.
func TestAsDocker(t *testing.T) {
	const (
		up      = "shoal up --as-docker root@198.18.0.1"
		version = "docker1 version --format '{{.Server.Version}}'"
		isShoal = version + " | grep 29.0.0-shoal"
	)

	lt := e2e.NewLabWith(t, lab.Options{Nodes: 1, Off: true}).BootWithoutIPv6(1, 1)
	lt.Run("docker1 swarm leave --force && " +
		"docker1 run -d --name tool --stop-signal KILL -v /var/run:/host:ro busybox sleep 1000")
	lt.Expect(1, up+" --force", "dockerd is running", "systemctl disable --now")
	lt.Run("shoal up root@198.18.0.1")
	lt.Run("shoal takeover --yes --force --container tool", "finds Shoal's socket", "shoal up --as-docker USER@HOST")

	lt.Check(lt.StopDocker(t.Context(), 1))
	lt.OnMachine(1, "touch /run/systemd/docker.socket")
	lt.Expect(1, up, "docker.socket is enabled")
	lt.Run("ssh root@198.18.0.1 rm /run/systemd/docker.socket && "+up+" --dry-run && ! "+version, "would serve")
	lt.Run(up+" && "+isShoal, "serves /run/docker.sock")
	lt.Run(up+" --dry-run", "Nothing would change")

	// Prometheus' guide binds both the socket and its folder.
	lt.Run("docker1 run -d --name both --stop-signal KILL -v /var/run:/var/run " +
		"-v /var/run/docker.sock:/var/run/docker.sock:ro busybox sleep 1000")
	lt.OnMachine(1, `systemctl restart shoal
		test $(shoal exec tool stat -c %i /host/docker.sock) = $(stat -c %i /run/shoal/tools.sock)
		test $(shoal exec both stat -c %i /var/run/docker.sock) = $(stat -c %i /run/shoal/tools.sock)
		systemctl stop shoal
		test ! -e /run/docker.sock
		systemctl start shoal`)

	lt.Check(lt.StartDocker(t.Context(), 1))
	lt.OnMachine(1, "systemctl restart shoal")
	lt.Run(version+" && ! "+isShoal+" && shoal doctor | grep as-docker", "is not Shoal's")
	await(lt, "the node is back", "shoal node ls | grep Ready")
	lt.Run("shoal takeover --undo --yes --force --container tool")
	lt.OnMachine(1, "! grep as-docker /etc/shoal/daemon.json")

	// Outside a swarm, a daemon that is installed restarts for the setting.
	lt.Check(lt.StopDocker(t.Context(), 1))
	lt.Run("shoal swarm leave --force && " + up + " --new && " + isShoal)
	lt.OnMachine(1, `kill -KILL $(cat /run/systemd/pid)
		shoal uninstall --force --purge --yes
		test ! -e /run/docker.sock`)

	lt.Run(up + " --new && " + isShoal)
}
