package cluster_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

const (
	// The first stage leaves 100 MB of build cache, which no image has.
	wastefulDockerfile = `FROM busybox AS first
RUN head -c 100000000 /dev/zero >/waste && echo %d >/version
FROM busybox
COPY --from=first /version /version
`
	fullDiskStack = `services:
  web:
    build: .
    init: true
    command: sleep 1d
    environment: {COLOR: %s}
    pre_start: [{command: ["true"]}]
    deploy:
      update_config: {monitor: 1s}
      restart_policy: {delay: 1s}
  worker:
    image: hello:1
    deploy:
      update_config: {monitor: 1s}
      placement: {constraints: ["%s"]}
`
)

// TestAFullDiskTakesNoServiceDown fills the only node's disk, first with build cache and then for good.
func TestAFullDiskTakesNoServiceDown(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	fillTo := moveToSmallDisk(tl, 1, 3<<30)
	tl.CreateSwarm(1, 1)
	tl.CLI(1, "pull", "busybox")

	dir := t.TempDir()
	deploy := func(version int, color, constraint string, flags ...string) string {
		t.Helper()
		file := filepath.Join(dir, "compose.yaml")
		tl.Check(os.WriteFile(file, fmt.Appendf(nil, fullDiskStack, color, constraint), 0o600))
		tl.Check(os.WriteFile(filepath.Join(dir, "Dockerfile"), fmt.Appendf(nil, wastefulDockerfile, version), 0o600))

		args := append([]string{"-H", "unix://" + tl.Host(1).Socket, "deploy", "-p", "shop", "-f", file}, flags...)
		out, err := exec.CommandContext(t.Context(), filepath.Join(tl.Root, "bin", "shoal"), args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return strings.Join(strings.Fields(string(out)), " ")
	}
	waitText := func(want string, args ...string) {
		t.Helper()
		tl.WaitFor(time.Minute, args[0]+" shows "+want, func(context.Context) error {
			if out, err := tl.TryCLI(1, args...); !regexp.MustCompile(want).MatchString(out) {
				return fmt.Errorf("got %q and %v", out, err)
			}
			return nil
		})
	}

	const anywhere, nowhere = "node.role==manager", "node.labels.room==yes"
	fillTo(77)
	deploy(0, "red", anywhere)
	waitText(`Build Cache .* 10\d[.\d]*MB`, "system", "df")
	for version := range 6 {
		deploy(version+1, "red", anywhere)
		waitText(`Build Cache .* ([12]?\d?\d(\.\d+)?MB|[.\d]+k?B)`, "system", "df")
	}

	tl.CLI(1, "builder", "prune", "--all", "--force")
	fillTo(94)
	waitText("% full", "node", "inspect", "self")
	deploy(6, "blue", anywhere)
	tl.CLI(1, "stack", "rollback", "--wait", "shop")
	tl.CLI(1, "kill", strings.TrimSpace(tl.CLI(1, "ps", "--quiet", "--filter", "name=shop_web")))
	waitText(`(?s)Running +Running .*Failed`, "service", "ps", "shop_web")

	before := tl.TaskIDs("shop_worker")
	if got, want := deploy(6, "red", nowhere, "--dry-run"), "keep 1 old task running"; !strings.Contains(got, want) {
		t.Errorf("got the plan %q, want %q", got, want)
	}
	deploy(6, "red", nowhere, "--detach")
	waitText("old tasks stay until a new one has room: .*constraints", "service", "explain", "shop_worker")
	if after := tl.TaskIDs("shop_worker"); !slices.Equal(after, before) {
		t.Errorf("got the tasks %v, want %v", after, before)
	}

	tl.CLI(1, "node", "update", "--label-add", "room=yes", tl.Host(1).Name)
	tl.WaitUpdateStatus("shop_worker", "completed", time.Minute)
}

// moveToSmallDisk starts host n afresh, with all its data on a file system of that size.
func moveToSmallDisk(tl *e2e.TestLab, n int, bytes int64) (fillTo func(percent int64)) {
	data := tl.Host(n).Data
	tl.Check(tl.Kill(tl.T.Context(), n))
	tl.Check(syscall.Mount("none", data, "tmpfs", 0, fmt.Sprintf("size=%d,mode=0711", bytes)))
	tl.T.Cleanup(func() { _ = syscall.Unmount(data, syscall.MNT_DETACH) })
	tl.Check(tl.Start(tl.T.Context(), n))

	return func(percent int64) {
		var disk syscall.Statfs_t
		tl.Check(syscall.Statfs(data, &disk))
		ballast, err := os.CreateTemp(data, "ballast")
		tl.Check(err)
		defer ballast.Close()

		tl.Check(syscall.Fallocate(int(ballast.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize-bytes*(100-percent)/100))
	}
}
