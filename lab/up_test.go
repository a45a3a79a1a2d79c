package lab_test

import (
	"bufio"
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

const (
	// upThree logs in as a user with sudo, as one whom sudo asks for a password, and through a jump host.
	upThree = "echo 'se cret' | shoal up --sudo-password-stdin admin@198.18.0.1,zone=a asked@198.18.0.2 root@behind"

	nothingChanged = "Nothing was changed."
)

// TestMachines follows four machines from nothing to retirement, over real sshd and sudo.
func TestMachines(t *testing.T) {
	lt := newTestLabWith(t, lab.Options{Nodes: 4, Off: true}).bootBare(4)
	steps := []struct {
		name string
		run  func(laptop)
	}{
		{"refusals", laptop.testRefusals},
		{"resume", laptop.testResume},
		{"grow", laptop.testGrow},
		{"upgrade", laptop.testUpgrade},
		{"retire", laptop.testRetire},
	}
	for _, step := range steps {
		if !t.Run(step.name, func(t *testing.T) { step.run(laptop{lt.forSubtest(t)}) }) {
			return
		}
	}
}

func (lt laptop) testRefusals() {
	lt.expect(1, "shoal up root@198.18.0.2 root@stranger", "Host key verification failed",
		"ssh root@stranger", nothingChanged)
	lt.expect(1, "shoal up asked@198.18.0.2", "--sudo-password-stdin", nothingChanged)
	lt.expect(1, "echo wrong | shoal up --sudo-password-stdin asked@198.18.0.2", "sudo refused", nothingChanged)

	lt.onMachine(1, "mount -t tmpfs -o size=1m tmpfs /usr/local")
	lt.expect(1, "shoal up root@198.18.0.1", "No space left", nothingChanged)

	lt.onMachine(1, "mount -o remount,size=100m /usr/local; /usr/sbin/sshd -f /dev/null -h "+laptopDir(lt.Lab)+
		"/key -p 2377 -o PidFile=/run/2377\n"+
		"until [ -s /run/2377 ]; do sleep 0.02; done")
	lt.expect(1, "shoal up root@198.18.0.1", "Shoal needs 200", "port 2377/tcp: held by process sshd", nothingChanged)
	lt.onMachine(1, `test -z "$(ls -A /usr/local)"; test ! -e /etc/shoal; umount -l /usr/local; kill $(cat /run/2377)`)
}

func (lt laptop) testResume() {
	lt.run(upThree+" --dry-run", "Would create a swarm", "install and join 198.18.0.1")
	lt.onMachine(1, "test ! -e /usr/local/bin/shoald; test ! -e /etc/shoal")

	lt.killAfter(upThree, "Installing")
	lt.killAfter(upThree, "created the swarm")

	// Two users finish the job at once.
	lt.run(fmt.Sprintf("(HOME=$PWD/colleague; %s) & %[1]s && wait $!", upThree),
		"3 managers and 0 workers", `context "198.18.0.1"`)
	lt.run("shoal node ls --format '{{.Hostname}} {{.Status}}' | xargs", "node1 Ready node2 Ready node3 Ready")
	lt.run("HOME=$PWD/colleague shoal node inspect node1 -f '{{.Description.Engine.Labels}}'", "zone:a")

	state := fmt.Sprintf("cat %q/node?/shoald.pid; shoal context ls -q", lt.Dir())
	before := lt.run(state)
	lt.run(upThree, "node3, already a manager")
	if after := lt.run(state); after != before {
		lt.t.Errorf("daemons and contexts were %q and are %q", before, after)
	}

	lt.expect(1, "shoal up root@198.18.0.3 root@behind", "under two names", nothingChanged)
}

// killAfter runs a script and kills it with its connections as soon as it has printed text.
func (lt laptop) killAfter(script, text string) {
	lt.t.Helper()
	ctx, cancel := context.WithTimeout(lt.t.Context(), laptopTimeout)
	defer cancel()

	cmd := lt.command(ctx, "exec 2>&1; "+script)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.StdoutPipe()
	if err != nil {
		lt.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		lt.t.Fatal(err)
	}
	defer cmd.Wait()
	defer cancel()

	for lines := bufio.NewScanner(out); lines.Scan(); {
		lt.t.Log(lines.Text())
		if strings.Contains(lines.Text(), text) {
			return
		}
	}

	lt.t.Fatalf("%s did not print %q", script, text)
}

func (lt laptop) testGrow() {
	lt.onMachine(4, `printf '#!/bin/sh\necho it is broken >&2; exit 1\n' >/etc/broken; chmod +x /etc/broken
		mkdir /etc/shoal; echo '{"runtime": "/etc/broken"}' >/etc/shoal/daemon.json`)
	for range 2 { // the second run has nothing to install
		lt.expect(1, "shoal up -y root@198.18.0.4", "container: with runc, none starts", "join 198.18.0.4")
	}
	lt.onMachine(4, `test -z "$(shoal ps -aq; shoal images -q)"; echo {} >/etc/shoal/daemon.json; systemctl stop shoal`)

	lt.onMachine(4, laptopDir(lt.Lab)+"/shoal setup --zone d; shoal swarm init --advertise-addr eth0", "is running")
	lt.expect(1, "shoal up root@198.18.0.1 root@198.18.0.4", "managed by 198.18.0.4:2377", nothingChanged)

	lt.onMachine(4, "shoal swarm leave --force")
	lt.expect(1, "shoal up root@198.18.0.4", `context "198.18.0.1" (managed by node1, node2, node3)?`, nothingChanged)
	lt.run(`printf 'se cret\ny\n' | shoal up --sudo-password-stdin asked@198.18.0.4`, "3 managers and 1 worker")
}

func (lt laptop) testUpgrade() {
	lt.packNewer("broken", "#!/bin/sh\n[ \"$1\" = --validate ]\n")
	lt.waitHealthy()
	lt.expect(1, "shoal upgrade --from broken", "node4: version 9", "did not come up",
		lt.version()+" is running again", "Not done: node4, ")
	lt.waitNodeStatus(1, 4, "Ready", time.Minute)

	const noEgress = `{"Step": "nftables", "NoEgressHook": true}`
	lt.packNewer("picky", "#!/bin/sh\necho '"+noEgress+"'\n")
	lt.expect(1, "shoal upgrade --from picky node4", "was not installed", "lacks the egress hook")

	newer := lt.packNewer("newer", "")
	lt.writeFile("newer-bin/containerd-shim-shoal-v1", []byte("#!/bin/sh\nexit 1\n"))
	lt.pack(laptopDir(lt.Lab)+"/newer-bin", newer, "shimless")
	lt.waitHealthy()
	lt.expect(1, "shoal upgrade --from shimless node4", "cannot run a container", lt.version()+" is running again")
	lt.waitNodeStatus(1, 4, "Ready", time.Minute)

	lt.run("shoal swarm update --autolock >/dev/null")
	lt.upgradeUnderLoad(4, 1, 10*requestInterval, "shoal upgrade --from newer", newer)
	lt.expect(1, "shoal upgrade", "--downgrade", nothingChanged)
}

func (lt laptop) waitHealthy() {
	lt.t.Helper()
	lt.waitFor(time.Minute, "the swarm is healthy", func(ctx context.Context) error {
		_, err := lt.Shoal(ctx, 1, "swarm", "health")
		return err
	})
}

// upgradeUnderLoad starts a service, and checks that an upgrade loses no request and leaves nothing behind. The
// requests go to hosts 1 to entries.
func (lt laptop) upgradeUnderLoad(nodes, entries int, interval time.Duration, upgrade, version string) {
	lt.t.Helper()
	lt.run(fmt.Sprintf("shoal service create -q --update-monitor 100ms --name web --replicas %d -p 8080:80 hello:1",
		nodes))
	lt.waitAllRespond(lab.ClientNamespace, "http://198.18.0.1:8080", nodes, time.Minute)
	lt.waitHealthy()

	traffic := lt.startTraffic(entries, interval)
	lt.run(upgrade, fmt.Sprintf("Upgraded %d nodes", nodes))
	traffic.stop()
	lt.t.Logf("%d requests answered, %d failed", traffic.responses, len(traffic.failed))
	if len(traffic.failed) > 0 || traffic.responses == 0 {
		lt.t.Errorf("failed requests: %q", traffic.failed[:min(10, len(traffic.failed))])
	}

	// An upgrade that was interrupted after its upload leaves an image.
	lt.shoal(1, "pull", "hello:1")
	lt.shoal(1, "tag", "hello:1", "shoal-upgrade")
	lt.waitHealthy()
	lt.run(upgrade, "Nothing to upgrade")

	for n := 1; n <= nodes; n++ {
		if got := lt.shoal(n, "version", "--format", "{{.Server.Version}}"); got != version {
			lt.t.Errorf("node%d runs %s, want %s", n, got, version)
		}
		if left := lt.shoal(n, "ps", "--all") + lt.shoal(n, "images"); strings.Contains(left, "shoal-upgrade") {
			lt.t.Errorf("node%d keeps the installer:\n%s", n, left)
		}
	}
}

func (lt laptop) testRetire() {
	lt.expect(1, "shoal node retire node1", "cannot retire itself")

	lt.run("shoal service create -q --update-monitor 100ms --name pinned --constraint engine.labels.zone==d hello:1")
	lt.expect(1, "shoal node retire --timeout 1s node4", "Done:     drain\nNot done: move tasks, leave, remove")
	lt.run("shoal node retire --force node4 && shoal node retire node3", "Retired node4", "2 managers")

	if got := lt.run("shoal node ls --format {{.Hostname}}"); got != "node1\nnode2" {
		lt.t.Errorf("the nodes are %q", got)
	}

	lt.waitRunning(1, "web", 4, time.Minute, 3, 4)
	lt.onMachine(3, "shoal info -f {{.Swarm.LocalNodeState}}", "inactive")

	lt.onMachine(2, fmt.Sprintf("systemctl restart shoal; shoal setup --from %s/newer",
		laptopDir(lt.Lab)), "swarm unlock")
}
