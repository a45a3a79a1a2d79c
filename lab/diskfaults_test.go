package lab_test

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
)

// diskFaultLab is a small server with one site.
type diskFaultLab struct{ yearLab }

func newDiskFaultLab(t *testing.T) diskFaultLab {
	d := diskFaultLab{newYearLab(openTestLab(t), lab.Options{Small: &lab.SmallServer{Disk: 1 << 30}})}
	d.shoal(1, "network", "create", "--driver", "overlay", "back")
	d.shoal(1, "service", "create", "--detach", "--name", "web", "--publish", "8080:80", "--network", "back",
		"--mount", "source=data,target=/data", "hello:1")
	d.waitForSite()
	return d
}

func (d diskFaultLab) waitForSite() {
	d.t.Helper()
	d.waitAllRespond(lab.ClientNamespace, fmt.Sprintf("http://%s:8080/", d.Host(1).Addr), 1, 2*time.Minute)
}

func (d diskFaultLab) waitForOutput(want string, args ...string) {
	d.t.Helper()
	d.waitFor(time.Minute, fmt.Sprint(args, " prints ", want), func(context.Context) error {
		out, err := d.tryShoal(1, args...)
		if got := strings.Join(strings.Fields(fmt.Sprint(out, " ", err)), " "); !strings.Contains(got, want) {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

func (d diskFaultLab) rebootToSite() {
	d.t.Helper()
	d.check(d.Kill(d.t.Context(), 1))
	d.check(d.Start(d.t.Context(), 1))
	d.waitForSite()
}

func TestDiskFaultOfATaskThatKeepsWriting(t *testing.T) {
	for cause, script := range map[string]string{
		"no space left": `while fallocate -l 16M /v/$RANDOM$RANDOM; do :; done
			while :; do cat /dev/zero >>/v/rest; usleep 20000; done`,
		"no inodes left": `while :; do true >/v/$HOSTNAME$((i+=1)) || usleep 20000; done`,
	} {
		t.Run(cause, func(t *testing.T) {
			d := newDiskFaultLab(t)
			d.shoal(1, "service", "create", "--detach", "--name", "hog", "--mount", "source=junk,target=/v",
				"--stop-signal", "KILL", "busybox", "sh", "-c", "exec 2>/dev/null; "+script)
			d.wantAlertAfter(func(int) error { return nil }, cause)
			d.waitForOutput(cause, "swarm", "health")
			if cause == "no inodes left" {
				d.waitForOutput("the disk has too many files", "system", "df")
			}

			d.shoal(1, "service", "update", "--detach", "--env-add", "A=1", "--update-failure-action", "rollback", "web")
			d.waitForOutput("the old task keeps running", "service", "ps", "--no-trunc", "web")
			d.waitUpdateStatus("web", "rollback_completed", time.Minute)
			d.waitForSite()

			d.rebootToSite()
			d.rebootToSite()

			// The daemon and the site must also start while the task is already writing.
			d.waitRunning(1, "hog", 1, time.Minute)
			d.check(d.StopDaemon(t.Context(), 1))
			d.check(d.Start(t.Context(), 1))
			d.waitForSite()
			d.shoal(1, "kill", strings.TrimSpace(d.shoal(1, "ps", "--quiet", "--filter", "name=web")))
			d.waitForSite()
			if tasks := d.shoal(1, "service", "ps", "--no-trunc", "web"); strings.Contains(tasks, "not found") {
				t.Errorf("a task did not get its network:\n%s", tasks)
			}

			d.shoal(1, "service", "rm", "hog")
			d.waitForOutput("junk <nil>", "volume", "rm", "junk")
			d.waitForOutput("<nil>", "swarm", "health")
		})
	}
}

func TestDiskFaultBeyondTheLogsReserve(t *testing.T) {
	d := newDiskFaultLab(t)
	large := d.writeTempFile(strings.Repeat(rand.Text(), 15000))
	d.wantAlertAfter(func(n int) error {
		for i := range 100 {
			d.check(d.FillDisk(n))
			if _, err := d.tryShoal(n, "config", "create", fmt.Sprint("c", i), large); err != nil {
				t.Logf("write %d: %v", i, err)
				return nil
			}
		}
		return fmt.Errorf("the log of host %d is never full", n)
	}, "no space left")
	d.waitForSite()

	d.check(d.FreeDisk(1))
	d.waitForOutput("web <nil>", "service", "rm", "web")
}

func TestDiskFaultReadOnly(t *testing.T) {
	d := newDiskFaultLab(t)
	d.shoal(1, "stack", "deploy", "--detach=false", "-c", d.writeTempFile(`services: {app: {image: "hello:1"}}`), "shop")
	d.wantAlertAfter(d.TurnReadOnly, "read-only disk")
	d.wantRefusal(1, []string{"read-only"}, "service", "scale", "web=2")
	d.waitForOutput("read-only disk", "swarm", "health")
	d.waitForOutput("read-only disk", "doctor")
	d.waitForOutput("node-disk", "alert", "ls")
	d.waitForOutput("app unknown ?/1", "status", "shop")
	d.wantRefusal(1, []string{"is not confirmed", "read-only"}, "status", "shop")
	d.waitForSite()

	// The daemon cannot start, so the lab's wait for it is abandoned.
	d.check(d.StopDaemon(t.Context(), 1))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	abandoned := make(chan error, 1)
	d.wantAlertAfter(func(n int) error {
		go func() { abandoned <- d.Start(ctx, n) }()
		return nil
	}, "read-only disk; shoald cannot start")
	d.waitForOutput("read-only disk", "service", "ls")
	cancel()
	<-abandoned

	d.rebootToSite()
}

func TestDiskFaultEmptiesAFile(t *testing.T) {
	d := newDiskFaultLab(t)
	for _, name := range []string{"state.json", "node.pem"} {
		d.check(d.StopDaemon(t.Context(), 1))
		d.check(os.Truncate(filepath.Join(d.Host(1).Data, "swarm", name), 0))
		d.rebootToSite()
		d.waitForOutput("restored from its spare copy", "doctor")
	}
}
