package cloud_test

import (
	"bufio"
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// upThree logs in as a user with sudo, as one whom sudo asks for a password, and through a jump host.
const upThree = "echo 'se cret' | shoal up --sudo-password-stdin admin@198.18.0.1,zone=a asked@198.18.0.2 root@behind"

// TestMachines follows four machines from nothing to retirement, over real sshd and sudo.
func TestMachines(t *testing.T) {
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 4, Off: true}).BootBare(4)
	steps := []struct {
		name string
		run  func(e2e.Laptop)
	}{
		{"refusals", testRefusals},
		{"resume", testResume},
		{"grow", testGrow},
		{"upgrade", testUpgrade},
		{"retire", testRetire},
	}
	for _, step := range steps {
		if !t.Run(step.name, func(t *testing.T) { step.run(e2e.Laptop{TestLab: lt.ForSubtest(t)}) }) {
			return
		}
	}
}

func testRefusals(lt e2e.Laptop) {
	lt.Expect(1, "shoal up root@198.18.0.2 root@stranger", "Host key verification failed",
		"ssh root@stranger", e2e.NothingChanged)
	lt.Expect(1, "shoal up asked@198.18.0.2", "--sudo-password-stdin", e2e.NothingChanged)
	lt.Expect(1, "echo wrong | shoal up --sudo-password-stdin asked@198.18.0.2", "sudo refused", e2e.NothingChanged)

	lt.OnMachine(1, "mount -t tmpfs -o size=1m tmpfs /usr/local")
	lt.Expect(1, "shoal up root@198.18.0.1", "No space left", e2e.NothingChanged)

	lt.OnMachine(1, "mount -o remount,size=100m /usr/local; /usr/sbin/sshd -f /dev/null -h "+e2e.LaptopDir(lt.Lab)+
		"/key -p 2377 -o PidFile=/run/2377\n"+
		"until [ -s /run/2377 ]; do sleep 0.02; done")
	lt.Expect(1, "shoal up root@198.18.0.1", "Shoal needs 200", "port 2377/tcp: held by process sshd",
		e2e.NothingChanged)
	lt.OnMachine(1, `test -z "$(ls -A /usr/local)"; test ! -e /etc/shoal; umount -l /usr/local; kill $(cat /run/2377)`)
}

func testResume(lt e2e.Laptop) {
	lt.Run(upThree+" --dry-run", "Would create a swarm", "install and join 198.18.0.1")
	lt.OnMachine(1, "test ! -e /usr/local/bin/shoald; test ! -e /etc/shoal")

	killAfter(lt, upThree, "Installing")
	killAfter(lt, upThree, "created the swarm")

	// Two users finish the job at once.
	lt.Run(fmt.Sprintf("(HOME=$PWD/colleague; %s) & %[1]s && wait $!", upThree),
		"3 managers and 0 workers", `context "198.18.0.1"`)
	lt.Run("shoal node ls --format '{{.Hostname}} {{.Status}}' | xargs", "node1 Ready node2 Ready node3 Ready")
	lt.Run("HOME=$PWD/colleague shoal node inspect node1 -f '{{.Description.Engine.Labels}}'", "zone:a")

	state := fmt.Sprintf("cat %q/node?/shoald.pid; shoal context ls -q", lt.Dir())
	before := lt.Run(state)
	lt.Run(upThree, "node3, already a manager")
	if after := lt.Run(state); after != before {
		lt.T.Errorf("daemons and contexts were %q and are %q", before, after)
	}

	lt.Expect(1, "shoal up root@198.18.0.3 root@behind", "under two names", e2e.NothingChanged)
}

// killAfter runs a script and kills it with its connections as soon as it has printed text.
func killAfter(lt e2e.Laptop, script, text string) {
	lt.T.Helper()
	ctx, cancel := context.WithTimeout(lt.T.Context(), e2e.LaptopTimeout)
	defer cancel()

	cmd := lt.ShellCommand(ctx, "exec 2>&1; "+script)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.StdoutPipe()
	if err != nil {
		lt.T.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		lt.T.Fatal(err)
	}
	defer cmd.Wait()
	defer cancel()

	for lines := bufio.NewScanner(out); lines.Scan(); {
		lt.T.Log(lines.Text())
		if strings.Contains(lines.Text(), text) {
			return
		}
	}

	lt.T.Fatalf("%s did not print %q", script, text)
}

func testGrow(lt e2e.Laptop) {
	lt.OnMachine(4, `printf '#!/bin/sh\necho it is broken >&2; exit 1\n' >/etc/broken; chmod +x /etc/broken
		mkdir /etc/shoal; echo '{"runtime": "/etc/broken"}' >/etc/shoal/daemon.json`)
	for range 2 { // the second run has nothing to install
		lt.Expect(1, "shoal up -y root@198.18.0.4", "container: with runc, none starts", "join 198.18.0.4")
	}
	lt.OnMachine(4, `test -z "$(shoal ps -aq; shoal images -q)"; echo {} >/etc/shoal/daemon.json; systemctl stop shoal`)

	lt.OnMachine(4, e2e.LaptopDir(lt.Lab)+"/shoal setup --zone d; shoal swarm init --advertise-addr eth0", "is running")
	lt.Expect(1, "shoal up root@198.18.0.1 root@198.18.0.4", "managed by 198.18.0.4:2377", e2e.NothingChanged)

	lt.OnMachine(4, "shoal swarm leave --force")
	lt.Expect(1, "shoal up root@198.18.0.4", `context "198.18.0.1" (managed by node1, node2, node3)?`,
		e2e.NothingChanged)
	lt.Run(`printf 'se cret\ny\n' | shoal up --sudo-password-stdin asked@198.18.0.4`, "3 managers and 1 worker")
}

func testUpgrade(lt e2e.Laptop) {
	lt.PackNewer("broken", "#!/bin/sh\n[ \"$1\" = --validate ]\n")
	lt.WaitHealthy()
	lt.Expect(1, "shoal upgrade --from broken", "node4: version 9", "did not come up",
		lt.Version()+" is running again", "Not done: node4, ")
	lt.WaitNodeStatus(1, 4, "Ready", time.Minute)

	const noEgress = `{"Step": "nftables", "NoEgressHook": true}`
	lt.PackNewer("picky", "#!/bin/sh\necho '"+noEgress+"'\n")
	lt.Expect(1, "shoal upgrade --from picky node4", "was not installed", "lacks the egress hook")

	newer := lt.PackNewer("newer", "")
	lt.WriteFile("newer-bin/containerd-shim-shoal-v1", []byte("#!/bin/sh\nexit 1\n"))
	lt.Pack(e2e.LaptopDir(lt.Lab)+"/newer-bin", newer, "shimless")
	lt.WaitHealthy()
	lt.Expect(1, "shoal upgrade --from shimless node4", "cannot run a container", lt.Version()+" is running again")
	lt.WaitNodeStatus(1, 4, "Ready", time.Minute)

	lt.Run("shoal swarm update --autolock >/dev/null")
	upgradeUnderLoad(lt, 4, 1, 10*e2e.RequestInterval, "shoal upgrade --from newer", newer)
	lt.Expect(1, "shoal upgrade", "--downgrade", e2e.NothingChanged)
}

// upgradeUnderLoad starts a service, and checks that an upgrade loses no request and leaves nothing behind. The
// requests go to hosts 1 to entries.
func upgradeUnderLoad(lt e2e.Laptop, nodes, entries int, interval time.Duration, upgrade, version string) {
	lt.T.Helper()
	lt.Run(fmt.Sprintf("shoal service create -q --update-monitor 100ms --name web --replicas %d -p 8080:80 hello:1",
		nodes))
	lt.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.1:8080", nodes, time.Minute)
	lt.WaitHealthy()

	traffic := lt.StartTraffic(entries, interval)
	lt.Run(upgrade, fmt.Sprintf("Upgraded %d nodes", nodes))
	traffic.Stop()
	lt.T.Logf("%d requests answered, %d failed", traffic.Responses, len(traffic.Failed))
	if len(traffic.Failed) > 0 || traffic.Responses == 0 {
		lt.T.Errorf("failed requests: %q", traffic.Failed[:min(10, len(traffic.Failed))])
	}

	// An upgrade that was interrupted after its upload leaves an image.
	lt.CLI(1, "pull", "hello:1")
	lt.CLI(1, "tag", "hello:1", "shoal-upgrade")
	lt.WaitHealthy()
	lt.Run(upgrade, "Nothing to upgrade")

	for n := 1; n <= nodes; n++ {
		if got := lt.CLI(n, "version", "--format", "{{.Server.Version}}"); got != version {
			lt.T.Errorf("node%d runs %s, want %s", n, got, version)
		}
		if left := lt.CLI(n, "ps", "--all") + lt.CLI(n, "images"); strings.Contains(left, "shoal-upgrade") {
			lt.T.Errorf("node%d keeps the installer:\n%s", n, left)
		}
	}
}

func testRetire(lt e2e.Laptop) {
	lt.Expect(1, "shoal node retire node1", "cannot retire itself")

	lt.Run("shoal service create -q --update-monitor 100ms --name pinned --constraint engine.labels.zone==d hello:1")
	lt.Expect(1, "shoal node retire --timeout 1s node4", "Done:     drain\nNot done: move tasks, leave, remove")
	lt.Run("shoal node retire --force node4 && shoal node retire node3", "Retired node4", "2 managers")

	if got := lt.Run("shoal node ls --format {{.Hostname}}"); got != "node1\nnode2" {
		lt.T.Errorf("the nodes are %q", got)
	}

	lt.WaitRunning(1, "web", 4, time.Minute, 3, 4)
	lt.OnMachine(3, "shoal info -f {{.Swarm.LocalNodeState}}", "inactive")

	lt.OnMachine(2, fmt.Sprintf("systemctl restart shoal; shoal setup --from %s/newer",
		e2e.LaptopDir(lt.Lab)), "swarm unlock")
}
