package lab_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/awstest"
	"shoal.dev/shoal/test/testsize"
)

// awsTimeout limits each wait. It is shorter than a group's notice, so a retirement that only times out fails.
const awsTimeout = 3 * time.Minute

// awsLab is a lab whose hosts are instances of dist/aws.yaml. The stand-in for AWS listens on the client, and the lab
// has no route to anything else.
type awsLab struct {
	*testLab
	account *awstest.Account
	// imageScript runs on each machine before the user data.
	imageScript string
}

func newAWSLab(t *testing.T, nodes int) awsLab {
	tl := newTestLabWith(t, lab.Options{Nodes: nodes, Off: true})
	al := awsLab{testLab: tl}

	lt := laptop{tl}
	al.must(os.MkdirAll(laptopDir(tl.Lab), 0o755))
	lt.run(`ln -sf "$ROOT/bin/shoal" .`)
	version := lt.version()
	lt.pack(filepath.Join(tl.Root, "bin"), version, "bucket")

	archive := filepath.Join(laptopDir(tl.Lab), "bucket", "shoal_"+version+"_"+runtime.GOARCH+".tar.zst")
	data, err := os.ReadFile(archive)
	al.must(err)

	params := map[string]string{"Source": "file://" + archive, "Checksum": fmt.Sprintf("%x", sha256.Sum256(data))}
	al.account = awstest.Start(t, tl.listenForMock(), params)
	return al
}

// listenForMock listens on a free port of the lab's client.
func (tl *testLab) listenForMock() (listener net.Listener) {
	tl.check(lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		listener, err = net.Listen("tcp", lab.ClientAddr+":0")
		return err
	}))
	return listener
}

func (al awsLab) must(err error) {
	al.t.Helper()
	if err != nil {
		al.t.Fatal(err)
	}
}

// launch boots hosts at the same time. Hosts 1 and 4 share a zone, and so on.
func (al awsLab) launch(role string, hosts ...int) {
	al.t.Helper()
	ctx, cancel := context.WithTimeout(al.t.Context(), awsTimeout)
	defer cancel()

	var g errgroup.Group
	for _, n := range hosts {
		al.account.Launch(n, role)
		userData := strings.ReplaceAll(al.account.UserData(role), "{{ v1.instance_id }}", fmt.Sprint("i-", n))
		script, err := userScript(userData, fmt.Sprint("zone-", n%3))
		al.must(err)
		g.Go(func() error { return bootWithScript(ctx, al.Lab, n, al.imageScript+script) })
	}

	al.must(g.Wait())
}

// destroy ends hosts without notice.
func (al awsLab) destroy(hosts ...int) {
	for _, n := range hosts {
		al.must(al.Kill(al.t.Context(), n))
		al.account.Edit(func(s *awstest.State) { delete(s.Instances, fmt.Sprint("i-", n)) })
	}
}

// await logs how long it takes until cond holds.
func (al awsLab) await(what string, cond func() error) {
	al.t.Helper()
	began := time.Now()
	al.waitFor(awsTimeout, what, func(context.Context) error { return cond() })
	al.t.Logf("%.1f s until %s", time.Since(began).Seconds(), what)
}

// awaitNodes waits until the swarm consists of these managers and workers, all ready.
func (al awsLab) awaitNodes(managers []int, workers ...int) {
	al.t.Helper()
	var want []nodeRow
	for _, n := range managers {
		want = append(want, nodeRow{al.Host(n).Name, "Ready", "Reachable"})
	}
	for _, n := range workers {
		want = append(want, nodeRow{al.Host(n).Name, "Ready", ""})
	}

	al.await(fmt.Sprint("the swarm has managers ", managers, " and workers ", workers), func() error {
		rows, err := al.listNodes(managers[0])
		isUnwanted := func(r nodeRow) bool {
			r.manager = strings.Replace(r.manager, "Leader", "Reachable", 1)
			return !slices.Contains(want, r)
		}
		if err == nil && (len(rows) != len(want) || slices.ContainsFunc(rows, isUnwanted)) {
			return fmt.Errorf("the nodes are %v", rows)
		}

		return err
	})
}

// awaitInService waits until hosts have completed the launch hook.
func (al awsLab) awaitInService(hosts ...int) {
	al.t.Helper()
	for _, n := range hosts {
		al.awaitLifecycle(n, "InService")
	}
}

func (al awsLab) awaitLifecycle(n int, want string) {
	al.t.Helper()
	al.await(al.Host(n).Name+" is "+want, func() error {
		if state := al.instance(n).Lifecycle; state != want {
			return fmt.Errorf("it is %s", state)
		}

		return nil
	})
}

func (al awsLab) instance(n int) *awstest.Instance {
	return al.account.State().Instances[fmt.Sprint("i-", n)]
}

func (al awsLab) awaitPorts(want string) {
	al.t.Helper()
	al.await(fmt.Sprintf("the listeners are %q", want), func() error { return al.account.CheckPorts(want) })
}

func (al awsLab) awaitOutput(n int, want string, args ...string) {
	al.t.Helper()
	al.await(fmt.Sprintf("%s prints %q", args[0], want), func() error {
		if out, err := al.tryShoal(n, args...); !strings.Contains(out, want) {
			return fmt.Errorf("it prints %q, %v", out, err)
		}

		return nil
	})
}

// scaleIn gives hosts their group's notice, and waits until they have completed the lifecycle hook.
func (al awsLab) scaleIn(hosts ...int) {
	al.t.Helper()
	for _, n := range hosts {
		al.account.Edit(func(s *awstest.State) { s.Instances[fmt.Sprint("i-", n)].Lifecycle = "Terminating:Wait" })
	}

	for _, n := range hosts {
		al.awaitLifecycle(n, "Terminating:Proceed")
	}
}

// raceManagers launches hosts 1 to 3, which all try to create the swarm.
func (al awsLab) raceManagers(workers ...int) {
	al.t.Helper()
	al.account.Edit(func(s *awstest.State) { s.Racers = 3 })
	began := time.Now()
	al.launch("manager", 1, 2, 3)
	al.awaitNodes([]int{1, 2, 3}, workers...)
	al.t.Logf("%.1f s since the user data started", time.Since(began).Seconds())
	al.awaitInService(append([]int{1, 2, 3}, workers...)...)
}

func hostsExcept(hosts []int, n int) []int {
	return slices.DeleteFunc(slices.Clone(hosts), func(h int) bool { return h == n })
}

func TestAWS(t *testing.T) {
	al := newAWSLab(t, 3)
	al.raceManagers()

	al.shoal(1, "service", "create", "-d", "--name=web", "--replicas=3", "-p8080:80", "-p81", "-p22:80", "hello:1")
	al.awaitPorts("8080/TCP")
	al.waitRunning(1, "web", 3, awsTimeout)

	leader := al.waitLeader(1, awsTimeout)
	rest := hostsExcept([]int{1, 2, 3}, leader)
	al.awaitOutput(rest[0], "port 22/tcp of web", "swarm", "health", "--format", "{{.Warnings}}")

	al.shoal(rest[0], "dns", "add", "--provider=route53", "--address=192.0.2.7", "example.test")
	al.shoal(rest[0], "service", "update", "-d", "--dns-name=www.example.test", "web")
	al.await("Route 53 has the address", func() error {
		if records := al.account.State().Records; !strings.Contains(records["www.example.test. A"], "192.0.2.7") {
			return fmt.Errorf("it has %q", records)
		}

		return nil
	})

	al.shoal(rest[0], "edge", "enable", "-y", "--email=admin@example.test", "--ca=https://127.0.0.1:1/directory")
	al.shoal(rest[0], "console", "serve", "--host=console.example.test")
	al.awaitPorts("443/TCP_UDP 80/TCP 8080/TCP 8443/TCP")
	al.shoal(rest[0], "console", "stop")
	al.shoal(rest[0], "edge", "disable")

	// The leader begins its own retirement, and its successor finishes it and takes over the balancer.
	al.scaleIn(leader)
	al.awaitNodes(rest)
	al.waitRunning(rest[0], "web", 3, awsTimeout, leader)
	al.shoal(rest[0], "service", "rm", "web")
	al.awaitPorts("")
}

func TestAWSReplacements(t *testing.T) {
	testsize.RequireFull(t)
	al := newAWSLab(t, 7)
	al.launch("worker", 4)
	al.awaitOutput(4, "waiting for the first manager", "info", "--format", "{{.Warnings}}")
	if i := al.instance(4); i.Lifecycle != "Pending:Wait" {
		t.Errorf("a worker that has not joined is %+v, want it pending", i)
	}
	al.raceManagers(4)

	al.shoal(1, "service", "create", "-d", "--name=web", "--replicas=6", "-p8080:80", "--update-delay=2s", "hello:1")
	al.waitRunning(1, "web", 6, awsTimeout)
	al.awaitOutput(1, "engine.labels.zone", "service", "explain", "--format=json", "web")

	al.underTraffic("a Spot notice during an update", func() {
		al.shoal(1, "service", "update", "-d", "--image=hello:2", "web")
		end := time.Now().Add(2 * time.Minute).Format(time.RFC3339)
		al.account.Edit(func(s *awstest.State) { s.Instances["i-4"].SpotEnd = end })
		al.awaitNodes([]int{1, 2, 3})
		al.destroy(4)
		al.awaitOutput(1, "completed", "service", "inspect", "--format={{.UpdateStatus.State}}", "web")
	})

	// The leader is lost without notice, after the token and all credentials have changed.
	al.shoal(1, "swarm", "join-token", "--rotate", "manager")
	al.account.Edit(func(s *awstest.State) { s.Session++ })
	leader := al.waitLeader(1, awsTimeout)
	old := hostsExcept([]int{1, 2, 3}, leader)
	al.destroy(leader)
	al.launch("manager", 5)
	al.awaitNodes(append([]int{5}, old...))

	// A majority ends at once, during an update.
	al.shoal(5, "service", "update", "-d", "--image=hello:1", "web")
	al.scaleIn(old...)
	al.destroy(old...)
	al.awaitNodes([]int{5})
	al.awaitOutput(5, "completed", "service", "inspect", "--format={{.UpdateStatus.State}}", "web")

	// With the last manager lost, new ones wait for a restore.
	backup := filepath.Join(t.TempDir(), "backup")
	al.shoal(5, "swarm", "backup", backup)
	al.destroy(5)
	al.launch("manager", 6, 7)
	for _, n := range []int{6, 7} {
		al.awaitOutput(n, "shoal swarm restore", "info", "--format", "{{.Warnings}}")
		al.await("the waiting manager has asked for time", func() error {
			if i := al.instance(n); i.Lifecycle != "Pending:Wait" || i.Heartbeats == 0 {
				return fmt.Errorf("it is %+v", i)
			}

			return nil
		})
	}

	al.shoal(6, "swarm", "restore", backup)
	al.awaitNodes([]int{6, 7})
	al.awaitInService(6, 7)
	al.waitRunning(6, "web", 6, awsTimeout, 5)
	al.awaitPorts("8080/TCP")

	al.checkVolumeSurvivesScaleIn(6, 7)
}

func (al awsLab) checkVolumeSurvivesScaleIn(staying, home int) {
	constraint := "node.hostname==" + al.Host(home).Name
	al.shoal(staying, "service", "create", "-q", "--name=db", "--constraint", constraint, "--mount=src=db,dst=/db",
		"--init", "--hostname={{.Node.Hostname}}", "busybox",
		"sh", "-c", "hostname >>/db/log; xargs </db/log; sleep 1d")
	al.shoal(staying, "service", "update", "-q", "--constraint-rm", constraint, "db")
	al.await("the volume's machine is protected", func() error {
		if i := al.instance(home); !i.Protected || !i.KeepsDisk {
			return fmt.Errorf("it is %+v", i)
		}

		return nil
	})

	al.scaleIn(home)
	al.awaitNodes([]int{staying})
	al.awaitOutput(staying, al.Host(home).Name+" "+al.Host(staying).Name, "service", "logs", "--raw", "db")
}

func TestAWSFiftyRaces(t *testing.T) {
	testsize.RequireFull(t)
	al := newAWSLab(t, 3)
	al.raceManagers()

	for range 49 {
		// Keep the machines from joining again until all have left.
		al.account.Edit(func(s *awstest.State) { s.Faults["GetParameter"] = slices.Repeat([]string{"Outage"}, 1000) })
		for n := 1; n <= 3; n++ {
			al.shoal(n, "swarm", "leave", "--force")
		}

		al.account.Edit(func(s *awstest.State) {
			clear(s.Parameters)
			clear(s.Faults)
			s.Racers = 3
		})
		al.awaitNodes([]int{1, 2, 3})
	}
}
