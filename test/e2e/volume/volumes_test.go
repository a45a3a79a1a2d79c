package volume_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
	"shoal.dev/shoal/test/testsize"
)

// TestDatabasesSurvive moves two busy databases between two workers, and recovers them from copies after their node is
// lost; see testdata/bank.sh. The full size includes recoveries under a lease.
func TestDatabasesSurvive(t *testing.T) {
	moves, losses, partitions := 2, 1, 0
	if testsize.IsFull() {
		moves, losses, partitions = 50, 16, 4
	}

	b := newBank(t)
	for i := range moves {
		if i == moves/2 {
			b.updateVolumes("--copies", "1", "--every", "2s")
		}

		if i == 0 {
			b.moveThroughManager()
		} else {
			b.move(i%2 == 1)
		}
	}

	for range losses {
		b.loseNode()
	}

	for i := range partitions {
		b.updateVolumes("--recover-after", "30s")
		b.partition(i%2 == 0)
	}

	b.readAcks("sqlite") // the last node that came back has not written either
	b.readAcks("postgres")
}

// bank is the service that runs testdata/bank.sh on node 2 or 3.
type bank struct {
	*e2e.TestLab
	acks string
	home int
	runs int // containers that have committed
}

var bankVolumes = []string{"lite", "pg", "wal"}

func newBank(t *testing.T) *bank {
	b := &bank{TestLab: e2e.NewLab(t, 3), acks: t.TempDir()}
	server := filepath.Join(b.Root, "bin/postgres")
	if _, err := os.Stat(server); err != nil {
		need.Missing(t, "no PostgreSQL: run make prereqs bin/postgres")
	}

	b.CreateSwarm(3, 1)
	args := []string{"service", "create", "--detach", "--name", "bank", "--constraint", "node.role==worker",
		"--stop-grace-period", "0s", "--restart-delay", "0s", "--mount", "type=bind,dst=/acks,src=" + b.acks}
	for _, v := range bankVolumes {
		args = append(args, "--mount", "src="+v+",dst=/"+v)
	}

	binds := map[string]string{"/server": server, "/bank.sh": b.Root + "/test/e2e/volume/testdata/bank.sh",
		"/usr": "/usr"}
	libs, _ := filepath.Glob("/lib*")
	for _, dir := range libs {
		binds[dir] = dir
	}
	for dst, src := range binds {
		args = append(args, "--mount", "type=bind,readonly,src="+src+",dst="+dst)
	}

	b.CLI(1, append(args, "busybox:latest", "/bin/sh", "/bank.sh")...)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(b.Shoal(context.Background(), 1, "volume", "ls", "--swarm"))
			t.Log(b.Shoal(context.Background(), 1, "service", "ps", "--no-trunc", "bank"))
			t.Log(b.Shoal(context.Background(), 1, "service", "logs", "--tail", "20", "bank"))
		}
	})

	_, err := fmt.Sscanf(b.WaitRunning(1, "bank", 1, time.Minute)[0].Node, "node%d", &b.home)
	b.Check(err)
	b.waitForCommits()
	return b
}

func (b *bank) other() int { return 5 - b.home }

func (b *bank) updateVolumes(flags ...string) {
	for _, v := range bankVolumes {
		b.CLI(1, slices.Concat([]string{"volume", "update"}, flags, []string{v})...)
	}
}

func (b *bank) move(byDrain bool) {
	if name := b.Host(b.home).Name; byDrain {
		b.CLI(1, "node", "update", "--availability", "drain", name)
		defer b.CLI(1, "node", "update", "--availability", "active", name)
	} else {
		b.CLI(1, "volume", "move", "pg", b.Host(b.other()).Name)
	}

	b.checkHandover("move", time.Now().Add(time.Hour))
}

// moveThroughManager moves the data while the home's port is closed.
func (b *bank) moveThroughManager() {
	reopen := b.CloseCopyPort(b.home)
	b.move(false)
	reopen()
}

func (b *bank) loseNode() {
	lost, copied := b.home, waitForCopies(b.TestLab, 1, bankVolumes...)
	b.Check(b.Kill(b.T.Context(), lost))
	b.WaitNodeStatus(1, lost, "Down", time.Minute)

	b.CLI(1, "volume", "recover", "-y", "pg")
	b.checkHandover("lost node", copied)

	b.Check(b.Start(b.T.Context(), lost))
	b.waitForAside(lost)
}

// partition cuts off the home, whose container keeps confirming commits until its shim freezes it.
func (b *bank) partition(killDaemon bool) {
	lost, copied := b.home, waitForCopies(b.TestLab, 1, bankVolumes...)
	b.Check(b.Cut(b.T.Context(), lost))
	if killDaemon {
		b.Check(b.KillDaemon(b.T.Context(), lost))
	}

	b.checkHandover("partition", copied)

	b.Check(b.Heal(b.T.Context(), lost))
	if killDaemon {
		b.Check(b.Start(b.T.Context(), lost))
	}
	b.waitForAside(lost)
}

// waitForCopies waits until each of the volumes has a copy that is newer than the time it returns.
func waitForCopies(tl *e2e.TestLab, via int, names ...string) time.Time {
	since := time.Now()
	tl.WaitFor(3*time.Minute, "all volumes are copied", func(context.Context) error {
		_, body := tl.CallAPI(via, "GET", "/shoal/v1/volumes", "")
		var volumes []struct {
			Name   string
			Copies []struct{ At time.Time }
		}
		tl.Check(json.Unmarshal([]byte(body), &volumes))

		stale := slices.Clone(names)
		for _, v := range volumes {
			for _, c := range v.Copies {
				if c.At.After(since) {
					stale = slices.DeleteFunc(stale, func(name string) bool { return name == v.Name })
				}
			}
		}
		if len(stale) > 0 {
			return fmt.Errorf("%v are not, of %s", stale, body)
		}

		return nil
	})

	return since
}

// waitForAside waits until a node that has come back has put its data aside, and removes that.
func (b *bank) waitForAside(n int) {
	var names []string
	b.WaitFor(time.Minute, "the old data is put aside", func(context.Context) error {
		out := b.CLI(n, "volume", "ls", "-q")
		names = strings.Fields(out)
		if len(names) != len(bankVolumes) || strings.Count(out, "@") != len(names) {
			return fmt.Errorf("volumes: %v", names)
		}
		return nil
	})

	b.CLI(n, append([]string{"volume", "rm"}, names...)...)
}

// ack is a commit that a database has confirmed.
type ack struct {
	number, millis int64
	container      string
}

// readAcks returns the confirmations of each container. It fails the test if two have taken turns.
func (b *bank) readAcks(database string) (runs [][]ack) {
	data, _ := os.ReadFile(filepath.Join(b.acks, database)) // missing at first
	for line := range strings.Lines(string(data)) {
		if !strings.HasSuffix(line, "\n") {
			break
		}

		var a ack
		_, err := fmt.Sscan(strings.ReplaceAll(line, "|", " "), &a.number, &a.container, &a.millis)
		b.Check(err)

		switch i := slices.IndexFunc(runs, func(run []ack) bool { return run[0].container == a.container }); i {
		case -1:
			runs = append(runs, []ack{a})
		case len(runs) - 1:
			runs[i] = append(runs[i], a)
		default:
			b.T.Fatalf("%s had two writers: %+v came after %+v", database, a, runs[i+1][0])
		}
	}

	return runs
}

// waitForCommits waits until a new container commits to both databases, and checks them.
func (b *bank) waitForCommits() {
	b.runs++
	b.WaitFor(3*time.Minute, "a new container commits", func(context.Context) error {
		if lite, pg := len(b.readAcks("sqlite")), len(b.readAcks("postgres")); lite != b.runs || pg != b.runs {
			return fmt.Errorf("%d and %d containers have, want %d", lite, pg, b.runs)
		}
		return nil
	})

	container := b.readAcks("sqlite")[b.runs-1][0].container
	if got := b.CLI(b.home, "exec", container, "/bin/sh", "/bank.sh", "check"); got != "ok 0|0 0|0" {
		b.T.Fatalf("the databases are damaged: %s", got)
	}
}

// checkHandover waits for the databases on the other node. They must have every commit from before safe.
func (b *bank) checkHandover(cause string, safe time.Time) {
	b.home = b.other()
	b.waitForCommits()

	for _, database := range []string{"sqlite", "postgres"} {
		runs := b.readAcks(database)
		old, first := runs[b.runs-2], runs[b.runs-1][0]
		last := old[len(old)-1]
		b.T.Logf("%s: %s lost %d of %d commits and paused for %d ms",
			cause, database, max(0, last.number+1-first.number), last.number, first.millis-last.millis)

		for _, a := range old {
			if a.number >= first.number && a.millis < safe.UnixMilli() {
				b.T.Fatalf("%s has lost the commit %+v: it went on with %+v", database, a, first)
			}
		}
	}
}
