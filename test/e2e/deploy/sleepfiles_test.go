package deploy_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// sleepingNotes has a server that starts first. Each start adds its host name to a file in the container and to one in
// an anonymous volume, and logs a line. The secret makes the server's prepared container useless after a reboot.
const sleepingNotes = `services:
  web:
    image: busybox
    init: true
    command: [sh, -c, "mkdir -p /www; hostname >>/www/index.html; hostname >>/scratch/names; echo started;
      exec httpd -f -h /www"]
    volumes: [/scratch]
    secrets: [key]
    deploy:
      update_config: {monitor: 1s, order: start-first}
      labels: {shoal.http: "http://STACK.example.test=80", shoal.sleep-after: 1h}
secrets:
  key: {external: true}
`

// notesStacks names a stack for each compatibility mode.
var notesStacks = []string{"compose", "swarm"}

// deployNotes deploys the stacks, puts them to sleep, and returns the host names of their servers.
func deployNotes(sl e2e.SleepLab) (hostnames map[string]string) {
	sl.CreateSwarm(1, 1)
	sl.EnableEdge(1)
	sl.CLI(1, "secret", "create", "key", sl.WriteTempFile("key"))

	file := func(stack string) string { return sl.WriteTempFile(strings.ReplaceAll(sleepingNotes, "STACK", stack)) }
	sl.CLI(1, "deploy", "-p", "compose", "-f", file("compose"))
	sl.CLI(1, "stack", "deploy", "--detach=false", "-c", file("swarm"), "swarm")

	hostnames = map[string]string{}
	for _, stack := range notesStacks {
		hostnames[stack] = sl.CLI(1, "exec", stack+"_web.1", "hostname")
		sl.CLI(1, "stack", "sleep", stack)
	}
	return hostnames
}

func pruneAll(sl e2e.SleepLab) {
	sl.CLI(1, "system", "prune", "--all", "--volumes", "--force")
	sl.CLI(1, "volume", "prune", "--all", "--force")
}

// checkNotes wakes each stack, checks that it has kept all of so many starts, and puts it to sleep again.
func checkNotes(sl e2e.SleepLab, when string, hostnames map[string]string, starts int) {
	sl.T.Helper()
	for stack, hostname := range hostnames {
		sl.WaitFor(time.Minute, stack+" answers "+when, func(context.Context) error {
			return sl.CheckPage(stack, "", hostname)
		})

		for _, file := range []string{"/www/index.html", "/scratch/names"} {
			want := strings.TrimSpace(strings.Repeat(hostname+"\n", starts))
			if got := sl.CLI(1, "exec", stack+"_web.1", "cat", file); got != want {
				sl.T.Errorf("%s, stack %s: got %q in %s, want %q", when, stack, got, file, want)
			}
		}

		container := sl.CLI(1, "ps", "--quiet", "--filter", "name="+stack+"_web")
		for _, command := range []string{"logs " + container, "compose -p " + stack + " logs",
			"service logs " + stack + "_web", "logs --swarm stack:" + stack + " started"} {
			if got := sl.CLI(1, strings.Fields(command)...); strings.Count(got, "started") != starts {
				sl.T.Errorf("%s: got %q from %q, want %d starts", when, got, command, starts)
			}
		}
		sl.CLI(1, "stack", "sleep", stack)
	}
}

func TestSleepKeepsFilesAndLogs(t *testing.T) {
	sl := newSleepLab(t, lab.Options{})
	hostnames := deployNotes(sl)
	limitHistory := func(limit int) { sl.CLI(1, "swarm", "update", "--task-history-limit", fmt.Sprint(limit)) }

	for i, event := range []struct {
		name string
		do   func()
	}{
		{"docker rm", func() {
			stopped := sl.CLI(1, "ps", "--quiet", "--filter", "status=exited", "--filter", "name=swarm_web")
			sl.WantRefusal(1, []string{"need its files"}, "rm", stopped)
		}},
		{"a history of one task", func() { limitHistory(1) }},
		{"no history", func() { limitHistory(0) }},
		{"another image under the tag", func() {
			other := sl.CLI(1, "create", "busybox", "false")
			sl.CLI(1, "commit", other, "busybox")
		}},
		{"a restart of the daemon", func() { sl.Check(sl.ReplaceDaemon(1, filepath.Join(sl.Root, "bin/shoald"))) }},
		{"a power cut", func() {
			sl.Check(sl.Kill(t.Context(), 1))
			sl.Check(sl.Start(t.Context(), 1))
		}},
	} {
		event.do()
		pruneAll(sl)
		sl.WaitLeader(1, time.Minute)
		checkNotes(sl, "after "+event.name, hostnames, i+2)
	}

	sl.CLI(1, "stack", "rm", "compose", "swarm")
	sl.WaitFor(time.Minute, "the anonymous volumes go with the stacks", func(context.Context) error {
		if got := sl.CLI(1, "volume", "ls", "--quiet", "--filter", "label=com.docker.volume.anonymous"); got != "" {
			return fmt.Errorf("got the volumes %q", got)
		}
		return nil
	})
}

// TestUpgradeKeepsFilesOfSleepers lets the release before put stacks to sleep.
func TestUpgradeKeepsFilesOfSleepers(t *testing.T) {
	m := e2e.NewPreviousLab(t, lab.Options{Nodes: 1})
	sl := e2e.SleepLab{TestLab: m.TestLab}
	hostnames := deployNotes(sl)

	sl.Check(sl.ReplaceDaemon(1, filepath.Join(m.Current, "shoald")))
	m.UseClient(m.Current)
	pruneAll(sl)
	sl.WaitLeader(1, time.Minute)
	sl.WaitVersionReported(1)
	pruneAll(sl)
	checkNotes(sl, "after the upgrade", hostnames, 2)
}
