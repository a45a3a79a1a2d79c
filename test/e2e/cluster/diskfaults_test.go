package cluster_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

func newDiskFaultLab(t *testing.T) e2e.DiskFaultLab {
	d := e2e.DiskFaultLab{YearLab: e2e.NewYearLab(e2e.OpenLab(t), lab.Options{Small: &lab.SmallServer{Disk: 1 << 30}})}
	d.CLI(1, "network", "create", "--driver", "overlay", "back")
	d.CLI(1, "service", "create", "--detach", "--name", "web", "--publish", "8080:80", "--network", "back",
		"--mount", "source=data,target=/data", "hello:1")
	d.WaitForSite()
	return d
}

func rebootToSite(d e2e.DiskFaultLab) {
	d.T.Helper()
	d.Check(d.Kill(d.T.Context(), 1))
	d.Check(d.Start(d.T.Context(), 1))
	d.WaitForSite()
}

func TestDiskFaultOfATaskThatKeepsWriting(t *testing.T) {
	for cause, script := range map[string]string{
		"no space left": `while fallocate -l 16M /v/$RANDOM$RANDOM; do :; done
			while :; do cat /dev/zero >>/v/rest; usleep 20000; done`,
		"no inodes left": `while :; do true >/v/$HOSTNAME$((i+=1)) || usleep 20000; done`,
	} {
		t.Run(cause, func(t *testing.T) {
			d := newDiskFaultLab(t)
			d.CLI(1, "service", "create", "--detach", "--name", "hog", "--mount", "source=junk,target=/v",
				"--stop-signal", "KILL", "busybox", "sh", "-c", "exec 2>/dev/null; "+script)
			d.WantAlertAfter(func(int) error { return nil }, cause)
			d.WaitForOutput(cause, "swarm", "health")
			if cause == "no inodes left" {
				d.WaitForOutput("the disk has too many files", "system", "df")
			}

			d.CLI(1, "service", "update", "--detach", "--env-add", "A=1", "--update-failure-action", "rollback", "web")
			d.WaitForOutput("the old task keeps running", "service", "ps", "--no-trunc", "web")
			d.WaitUpdateStatus("web", "rollback_completed", time.Minute)
			d.WaitForSite()

			rebootToSite(d)
			rebootToSite(d)

			// The daemon and the site must also start while the task is already writing.
			d.WaitRunning(1, "hog", 1, time.Minute)
			d.Check(d.StopDaemon(t.Context(), 1))
			d.Check(d.Start(t.Context(), 1))
			d.WaitForSite()
			d.CLI(1, "kill", strings.TrimSpace(d.CLI(1, "ps", "--quiet", "--filter", "name=web")))
			d.WaitForSite()
			if tasks := d.CLI(1, "service", "ps", "--no-trunc", "web"); strings.Contains(tasks, "not found") {
				t.Errorf("a task did not get its network:\n%s", tasks)
			}

			d.CLI(1, "service", "rm", "hog")
			d.WaitForOutput("junk <nil>", "volume", "rm", "junk")
			d.WaitForOutput("<nil>", "swarm", "health")
		})
	}
}

func TestDiskFaultBeyondTheLogsReserve(t *testing.T) {
	d := newDiskFaultLab(t)
	large := d.WriteTempFile(strings.Repeat(rand.Text(), 15000))
	d.WantAlertAfter(func(n int) error {
		for i := range 100 {
			d.Check(d.FillDisk(n))
			if _, err := d.TryCLI(n, "config", "create", fmt.Sprint("c", i), large); err != nil {
				t.Logf("write %d: %v", i, err)
				return nil
			}
		}
		return fmt.Errorf("the log of host %d is never full", n)
	}, "no space left")
	d.WaitForSite()

	d.Check(d.FreeDisk(1))
	d.WaitForOutput("web <nil>", "service", "rm", "web")
}

func TestDiskFaultReadOnly(t *testing.T) {
	d := newDiskFaultLab(t)
	d.CLI(1, "stack", "deploy", "--detach=false", "-c", d.WriteTempFile(`services: {app: {image: "hello:1"}}`), "shop")
	d.WantAlertAfter(d.TurnReadOnly, "read-only disk")
	d.WantRefusal(1, []string{"read-only"}, "service", "scale", "web=2")
	d.WaitForOutput("read-only disk", "swarm", "health")
	d.WaitForOutput("read-only disk", "doctor")
	d.WaitForOutput("node-disk", "alert", "ls")
	d.WaitForOutput("app unknown ?/1", "status", "shop")
	d.WantRefusal(1, []string{"is not confirmed", "read-only"}, "status", "shop")
	d.WaitForSite()

	// The daemon cannot start, so the lab's wait for it is abandoned.
	d.Check(d.StopDaemon(t.Context(), 1))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	abandoned := make(chan error, 1)
	d.WantAlertAfter(func(n int) error {
		go func() { abandoned <- d.Start(ctx, n) }()
		return nil
	}, "read-only disk; shoald cannot start")
	d.WaitForOutput("read-only disk", "service", "ls")
	cancel()
	<-abandoned

	rebootToSite(d)
}

func TestDiskFaultEmptiesAFile(t *testing.T) {
	d := newDiskFaultLab(t)
	for _, name := range []string{"state.json", "node.pem"} {
		d.Check(d.StopDaemon(t.Context(), 1))
		d.Check(os.Truncate(filepath.Join(d.Host(1).Data, "swarm", name), 0))
		rebootToSite(d)
		d.WaitForOutput("restored from its spare copy", "doctor")
	}
}
