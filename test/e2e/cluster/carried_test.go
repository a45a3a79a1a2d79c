package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// TestCarriedRuntimes takes a machine from the release before and the host's crun to an archive's programs alone.
// Its containers run on, and pass their health checks.
func TestCarriedRuntimes(t *testing.T) {
	old := filepath.Dir(e2e.FindPrevious(t))
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 1, Off: true}).BootBare(1)
	redis := filepath.Join(lt.Root, "bin/software/redis-7")
	if _, err := os.Stat(redis); err != nil {
		need.Missing(t, "make software builds Redis: %v", err)
	}

	// start adds a container, and waits until each one has passed another probe.
	start := func(name, want string) {
		t.Helper()
		lt.OnMachine(1, fmt.Sprintf(`shoal run -d --name %s -m 100m --health-interval 200ms \
				--health-cmd 'redis-cli incr probes >&2' redis:7 >/dev/null
			log() { shoal inspect -f '{{range .State.Health.Log}}{{if not .ExitCode}}{{.Output}}{{end}}{{end}}' $1; }
			for id in $(shoal ps -aq); do
				before=$(log $id | xargs -n1 | tail -1)
				until log $id | xargs -n1 | tail -1 | grep . | grep -qvx "$before"; do sleep 0.1; done
			done
			shoal inspect -f '{{.Name}} {{.HostConfig.Runtime}}' $(shoal ps -q) | sort | xargs`, name), want)
	}

	installOld := fmt.Sprintf("%s make -s -C %q install; systemctl restart shoal\n", e2e.AllowUnoptimized, old)
	lt.OnMachine(1, installOld+fmt.Sprintf("tar -C %q -c . | shoal load", redis))
	start("first", "/first crun")

	lt.OnMachine(1, `for p in $(which crun runc); do mount --bind /dev/null $p; done`)
	lt.OnMachine(1, e2e.LaptopDir(lt.Lab)+"/shoal setup; shoal doctor || true", "ran with shoal-runc and shoal-crun")
	start("second", "/first crun /second crun")
	lt.OnMachine(1, "shoal rm -f first second")
}
