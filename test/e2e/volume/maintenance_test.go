package volume_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestASlowRebootLosesNoWrite keeps a volume's node away for longer than its --recover-after, while the replica lacks
// the last write. Only a later, unplanned outage may fail over.
func TestASlowRebootLosesNoWrite(t *testing.T) {
	ctx, tl := t.Context(), e2e.NewLab(t, 2)
	request := filepath.Join(t.TempDir(), "reboot")
	tl.RestartWith(2, "reboot-command", []string{"touch", request})
	tl.CreateSwarm(2, 1)

	tl.CLI(1, "node", "update", "--availability", "pause", "node1")
	tl.CLI(1, "service", "create", "--name", "db", "--stop-grace-period", "0s", "--mount", "src=data,dst=/data,"+
		"volume-label=shoal.copies=1,volume-label=shoal.every=1h,volume-label=shoal.recover-after=30s",
		"busybox:latest", "sleep", "9999")
	tl.CLI(1, "node", "update", "--availability", "active", "node1")

	shows := func(format, want string) func(context.Context) error {
		return func(context.Context) error {
			if got := tl.CLI(1, "volume", "ls", "--swarm", "--format", format); !strings.Contains(got, want) {
				return fmt.Errorf("%s is %q, want %q", format, got, want)
			}
			return nil
		}
	}
	tl.WaitFor(time.Minute, "the volume has a replica", shows("{{range .Copies}}{{.At.IsZero}}{{end}}", "false"))
	tl.CLI(1, "exec", "db.1", "sh", "-c", "echo confirmed >/data/row")

	if plan := tl.CLI(1, "node", "reboot", "--dry-run", "node2"); !strings.Contains(plan, "db.1 (volume data)") {
		t.Errorf("the plan does not name the database:\n%s", plan)
	}

	ended := make(chan error, 1)
	go func() {
		_, err := tl.Shoal(ctx, 1, "node", "reboot", "--yes", "node2")
		ended <- err
	}()
	tl.WaitFor(time.Minute, "the host asks for its reboot", func(context.Context) error { return os.Remove(request) })
	tl.Check(tl.Kill(ctx, 2))
	tl.WaitFor(time.Minute, "the volume waits", shows("{{.Problems}}", "down for a reboot"))

	away, cancel := context.WithTimeout(ctx, 50*time.Second)
	defer cancel()
	if lab.WaitPatiently(away, "a failover", shows("{{.Home}}", "node1")) == nil {
		t.Fatal("the volume has failed over during the reboot")
	}

	tl.Check(tl.Start(ctx, 2))
	tl.Check(<-ended)
	if got := tl.CLI(1, "exec", "db.1", "cat", "/data/row"); got != "confirmed" {
		t.Errorf("after the reboot, the row is %q", got)
	}

	tl.Check(tl.Kill(ctx, 2))
	tl.WaitFor(3*time.Minute, "an unplanned outage fails over", shows("{{.Home}}", "node1"))
}

func TestRetiringADeadNodeNamesItsData(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)
	tl.CLI(1, "service", "create", "--name", "db", "--constraint", "node.role==worker",
		"--mount", "src=data,dst=/data", "busybox:latest", "sleep", "9999")
	tl.Check(tl.Kill(t.Context(), 2))
	tl.WaitNodeStatus(1, 2, "Down", time.Minute)

	tl.WantRefusal(1, []string{"volume data is on node2", "Nothing was changed"}, "node", "retire", "node2")
	tl.CLI(1, "node", "retire", "--force", "node2")
}

// TestAnUpgradeNamesOnlyWhatItMayPause upgrades the node of two databases, of which one has automatic failover.
func TestAnUpgradeNamesOnlyWhatItMayPause(t *testing.T) {
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 2, Off: true}).BootBare(2)
	lt.NeedSoftware()
	lt.Run("shoal up root@" + lt.Host(1).Addr + " root@" + lt.Host(2).Addr)

	query := func(name, sql string) string {
		return lt.CLI(1, "exec", name+".1", "psql", "-Upostgres", "-Atc", sql)
	}
	lt.Run("shoal node update --availability pause node1")
	for name, options := range map[string]string{
		"plain":  "",
		"leased": ",volume-label=shoal.copies=1,volume-label=shoal.every=1h,volume-label=shoal.recover-after=30s",
	} {
		lt.Run("shoal service create -q -e POSTGRES_PASSWORD=secret --name " + name +
			" --health-cmd 'pg_isready -h 127.0.0.1' --health-start-period 5m" +
			" --mount dst=/var/lib/postgresql/data,volume-label=shoal.freeze=20s,src=" + name + options +
			" postgres:15")
	}
	lt.Run("shoal node update --availability active node1")
	lt.WaitOutput(1, "false", "volume", "ls", "--swarm", "--format", "{{range .Copies}}{{.At.IsZero}}{{end}}")

	const startTime = "select pg_postmaster_start_time()"
	started := query("plain", startTime)
	query("leased", "create table notes as select 'confirmed'") // the replica lacks it

	lt.PackNewer("newer", "")
	lt.WaitHealthy()
	out := lt.Run("shoal upgrade --from newer", "leased.1 (volume leased) may be paused", "Upgraded 2 nodes")
	if now := query("plain", startTime); now != started || strings.Contains(out, "plain.1") {
		t.Errorf("the other database runs since %s, want it unmentioned and running since %s", now, started)
	}

	lt.WaitRunning(1, "leased", 1, 3*time.Minute)
	lt.WaitOutput(1, "confirmed", "exec", "leased.1", "psql", "-Upostgres", "-Atc", "table notes")
}
