package cloud_test

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/lab/awstest"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// launch boots hosts at the same time. Hosts 1 and 4 share a zone, and so on.
func launch(al e2e.AWSLab, role string, hosts ...int) {
	al.T.Helper()
	ctx, cancel := context.WithTimeout(al.T.Context(), e2e.AwsTimeout)
	defer cancel()

	var g errgroup.Group
	for _, n := range hosts {
		al.Account.Launch(n, role)
		userData := strings.ReplaceAll(al.Account.UserData(role), "{{ v1.instance_id }}", fmt.Sprint("i-", n))
		script, err := e2e.UserScript(userData, fmt.Sprint("zone-", n%3))
		al.Must(err)
		g.Go(func() error { return e2e.BootWithScript(ctx, al.Lab, n, al.ImageScript+script) })
	}

	al.Must(g.Wait())
}

// destroy ends hosts without notice.
func destroy(al e2e.AWSLab, hosts ...int) {
	for _, n := range hosts {
		al.Must(al.Kill(al.T.Context(), n))
		al.Account.Edit(func(s *awstest.State) { delete(s.Instances, fmt.Sprint("i-", n)) })
	}
}

// awaitInService waits until hosts have completed the launch hook.
func awaitInService(al e2e.AWSLab, hosts ...int) {
	al.T.Helper()
	for _, n := range hosts {
		awaitLifecycle(al, n, "InService")
	}
}

func awaitLifecycle(al e2e.AWSLab, n int, want string) {
	al.T.Helper()
	al.Await(al.Host(n).Name+" is "+want, func() error {
		if state := instance(al, n).Lifecycle; state != want {
			return fmt.Errorf("it is %s", state)
		}

		return nil
	})
}

func instance(al e2e.AWSLab, n int) *awstest.Instance {
	return al.Account.State().Instances[fmt.Sprint("i-", n)]
}

func awaitPorts(al e2e.AWSLab, want string) {
	al.T.Helper()
	al.Await(fmt.Sprintf("the listeners are %q", want), func() error { return al.Account.CheckPorts(want) })
}

func awaitOutput(al e2e.AWSLab, n int, want string, args ...string) {
	al.T.Helper()
	al.Await(fmt.Sprintf("%s prints %q", args[0], want), func() error {
		if out, err := al.TryCLI(n, args...); !strings.Contains(out, want) {
			return fmt.Errorf("it prints %q, %v", out, err)
		}

		return nil
	})
}

// scaleIn gives hosts their group's notice, and waits until they have completed the lifecycle hook.
func scaleIn(al e2e.AWSLab, hosts ...int) {
	al.T.Helper()
	for _, n := range hosts {
		al.Account.Edit(func(s *awstest.State) { s.Instances[fmt.Sprint("i-", n)].Lifecycle = "Terminating:Wait" })
	}

	for _, n := range hosts {
		awaitLifecycle(al, n, "Terminating:Proceed")
	}
}

// raceManagers launches hosts 1 to 3, which all try to create the swarm.
func raceManagers(al e2e.AWSLab, workers ...int) {
	al.T.Helper()
	al.Account.Edit(func(s *awstest.State) { s.Racers = 3 })
	began := time.Now()
	launch(al, "manager", 1, 2, 3)
	al.AwaitNodes([]int{1, 2, 3}, workers...)
	al.T.Logf("%.1f s since the user data started", time.Since(began).Seconds())
	awaitInService(al, append([]int{1, 2, 3}, workers...)...)
}

func hostsExcept(hosts []int, n int) []int {
	return slices.DeleteFunc(slices.Clone(hosts), func(h int) bool { return h == n })
}

func TestAWS(t *testing.T) {
	al := e2e.NewAWSLab(t, 3)
	raceManagers(al)

	al.CLI(1, "service", "create", "-d", "--name=web", "--replicas=3", "-p8080:80", "-p81", "-p22:80", "hello:1")
	awaitPorts(al, "8080/TCP")
	al.WaitRunning(1, "web", 3, e2e.AwsTimeout)

	leader := al.WaitLeader(1, e2e.AwsTimeout)
	rest := hostsExcept([]int{1, 2, 3}, leader)
	awaitOutput(al, rest[0], "port 22/tcp of web", "swarm", "health", "--format", "{{.Warnings}}")

	al.CLI(rest[0], "dns", "add", "--provider=route53", "--address=192.0.2.7", "example.test")
	al.CLI(rest[0], "service", "update", "-d", "--dns-name=www.example.test", "web")
	al.Await("Route 53 has the address", func() error {
		if records := al.Account.State().Records; !strings.Contains(records["www.example.test. A"], "192.0.2.7") {
			return fmt.Errorf("it has %q", records)
		}

		return nil
	})

	al.CLI(rest[0], "edge", "enable", "-y", "--email=admin@example.test", "--ca=https://127.0.0.1:1/directory")
	al.CLI(rest[0], "console", "serve", "--host=console.example.test")
	awaitPorts(al, "443/TCP_UDP 80/TCP 8080/TCP 8443/TCP")
	al.CLI(rest[0], "console", "stop")
	al.CLI(rest[0], "edge", "disable")

	// The leader begins its own retirement, and its successor finishes it and takes over the balancer.
	scaleIn(al, leader)
	al.AwaitNodes(rest)
	al.WaitRunning(rest[0], "web", 3, e2e.AwsTimeout, leader)
	al.CLI(rest[0], "service", "rm", "web")
	awaitPorts(al, "")
}

func TestAWSReplacements(t *testing.T) {
	testsize.RequireFull(t)
	al := e2e.NewAWSLab(t, 7)
	launch(al, "worker", 4)
	awaitOutput(al, 4, "waiting for the first manager", "info", "--format", "{{.Warnings}}")
	if i := instance(al, 4); i.Lifecycle != "Pending:Wait" {
		t.Errorf("a worker that has not joined is %+v, want it pending", i)
	}
	raceManagers(al, 4)

	al.CLI(1, "service", "create", "-d", "--name=web", "--replicas=6", "-p8080:80", "--update-delay=2s", "hello:1")
	al.WaitRunning(1, "web", 6, e2e.AwsTimeout)
	awaitOutput(al, 1, "engine.labels.zone", "service", "explain", "--format=json", "web")

	al.UnderTraffic("a Spot notice during an update", func() {
		al.CLI(1, "service", "update", "-d", "--image=hello:2", "web")
		end := time.Now().Add(2 * time.Minute).Format(time.RFC3339)
		al.Account.Edit(func(s *awstest.State) { s.Instances["i-4"].SpotEnd = end })
		al.AwaitNodes([]int{1, 2, 3})
		destroy(al, 4)
		awaitOutput(al, 1, "completed", "service", "inspect", "--format={{.UpdateStatus.State}}", "web")
	})

	// The leader is lost without notice, after the token and all credentials have changed.
	al.CLI(1, "swarm", "join-token", "--rotate", "manager")
	al.Account.Edit(func(s *awstest.State) { s.Session++ })
	leader := al.WaitLeader(1, e2e.AwsTimeout)
	old := hostsExcept([]int{1, 2, 3}, leader)
	destroy(al, leader)
	launch(al, "manager", 5)
	al.AwaitNodes(append([]int{5}, old...))

	// A majority ends at once, during an update.
	al.CLI(5, "service", "update", "-d", "--image=hello:1", "web")
	scaleIn(al, old...)
	destroy(al, old...)
	al.AwaitNodes([]int{5})
	awaitOutput(al, 5, "completed", "service", "inspect", "--format={{.UpdateStatus.State}}", "web")

	// With the last manager lost, new ones wait for a restore.
	backup := filepath.Join(t.TempDir(), "backup")
	al.CLI(5, "swarm", "backup", backup)
	destroy(al, 5)
	launch(al, "manager", 6, 7)
	for _, n := range []int{6, 7} {
		awaitOutput(al, n, "shoal swarm restore", "info", "--format", "{{.Warnings}}")
		al.Await("the waiting manager has asked for time", func() error {
			if i := instance(al, n); i.Lifecycle != "Pending:Wait" || i.Heartbeats == 0 {
				return fmt.Errorf("it is %+v", i)
			}

			return nil
		})
	}

	al.CLI(6, "swarm", "restore", backup)
	al.AwaitNodes([]int{6, 7})
	awaitInService(al, 6, 7)
	al.WaitRunning(6, "web", 6, e2e.AwsTimeout, 5)
	awaitPorts(al, "8080/TCP")

	checkVolumeSurvivesScaleIn(al, 6, 7)
}

func checkVolumeSurvivesScaleIn(al e2e.AWSLab, staying, home int) {
	constraint := "node.hostname==" + al.Host(home).Name
	al.CLI(staying, "service", "create", "-q", "--name=db", "--constraint", constraint, "--mount=src=db,dst=/db",
		"--init", "--hostname={{.Node.Hostname}}", "busybox",
		"sh", "-c", "hostname >>/db/log; xargs </db/log; sleep 1d")
	al.CLI(staying, "service", "update", "-q", "--constraint-rm", constraint, "db")
	al.Await("the volume's machine is protected", func() error {
		if i := instance(al, home); !i.Protected || !i.KeepsDisk {
			return fmt.Errorf("it is %+v", i)
		}

		return nil
	})

	scaleIn(al, home)
	al.AwaitNodes([]int{staying})
	awaitOutput(al, staying, al.Host(home).Name+" "+al.Host(staying).Name, "service", "logs", "--raw", "db")
}

func TestAWSFiftyRaces(t *testing.T) {
	testsize.RequireFull(t)
	al := e2e.NewAWSLab(t, 3)
	raceManagers(al)

	for range 49 {
		// Keep the machines from joining again until all have left.
		al.Account.Edit(func(s *awstest.State) { s.Faults["GetParameter"] = slices.Repeat([]string{"Outage"}, 1000) })
		for n := 1; n <= 3; n++ {
			al.CLI(n, "swarm", "leave", "--force")
		}

		al.Account.Edit(func(s *awstest.State) {
			clear(s.Parameters)
			clear(s.Faults)
			s.Racers = 3
		})
		al.AwaitNodes([]int{1, 2, 3})
	}
}
