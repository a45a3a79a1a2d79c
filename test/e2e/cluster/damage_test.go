package cluster_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestDamagedDatabaseSparesTheDaemon truncates containerd's databases under a task that writes its name to a volume.
func TestDamagedDatabaseSparesTheDaemon(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	tl.CLI(1, "service", "create", "--detach", "--name", "db", "--restart-delay", "0s",
		"--mount", "src=data,dst=/data", "--publish", "mode=host,published=8080,target=80",
		"busybox:latest", "sh", "-c", "trap exit TERM; while :; do hostname >>/data/log; sleep 0.1; done")

	root := filepath.Join(tl.Host(1).Data, "engine")
	waitWriters := func(want int) {
		tl.WaitFor(time.Minute, "the tasks have written one after the other", func(context.Context) error {
			data, err := os.ReadFile(filepath.Join(root, "volumes/data/_data/log"))
			writers := slices.Compact(strings.Fields(string(data)))
			if len(writers) != want || strings.Count(string(data), writers[want-1]) < 3 {
				return errors.Join(err, errors.New("writers: "+strings.Join(writers, " ")))
			}

			return nil
		})
	}
	waitWriters(1)

	for i, db := range []struct {
		path string
		size int64
	}{
		{"io.containerd.metadata.v1.bolt/meta.db", 8192},
		{"io.containerd.snapshotter.v1.overlayfs/metadata.db", 0},
	} {
		pid, err := tl.DaemonPID(1)
		if err != nil {
			t.Fatal(err)
		}

		tl.WaitFor(time.Minute, "the daemon is dead", func(context.Context) error {
			if syscall.Kill(pid, syscall.SIGKILL) == nil {
				return errors.New("it exists")
			}

			return nil
		})

		err = errors.Join(os.Truncate(filepath.Join(root, "containerd", db.path), db.size), tl.Start(t.Context(), 1))
		if err != nil {
			t.Fatal(err)
		}

		waitWriters(i + 2)
		tl.WantRefusal(1, []string{filepath.Join(root, "damaged")}, "volume", "prune", "--force")
	}
}
