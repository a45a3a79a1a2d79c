package cluster_test

import (
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

// countingServer adds a dot at each start, to a file of its container and to one in a volume that is named after its
// host. Like most servers, it exits with 0 on its stop signal.
const countingServer = `
services:
  mq:
    image: busybox
    command: sh -c 'trap "exit 0" TERM; sleep 9999 & printf . | tee -a /starts >>/data/$$(hostname); wait $$!'
    volumes: [data:/data]
    deploy:
      update_config: {monitor: 1ms}
      restart_policy: {condition: on-failure, delay: 1ms, max_attempts: 1}
volumes:
  data:
`

// TestAReplicaKeepsItsIdentity follows a replica's host name and files through all that replaces its task.
func TestAReplicaKeepsItsIdentity(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	f := tl.NewFolder()
	compose := func(args ...string) { tl.CLI(1, append([]string{"compose", "-p", "shop"}, args...)...) }
	wantStarts := func(withFiles, withName int) {
		t.Helper()
		want := "[" + strings.Repeat(".", withFiles) + " " + strings.Repeat(".", withName) + "]"
		tl.WaitOutput(1, want, "exec", "shop_mq.1", "sh", "-c", `echo "[$(cat /starts) $(cat /data/$(hostname))]"`)
	}

	f.Deploy(countingServer)
	wantStarts(1, 1)

	compose("restart")
	wantStarts(2, 2)

	compose("stop")
	compose("start")
	wantStarts(3, 3)

	// The crash uses up the only attempt, so the next two ends must not count.
	_, _ = tl.TryCLI(1, "exec", "shop_mq.1", "sh", "-c", "kill -9 -1") // the exec may die with its container
	wantStarts(4, 4)

	tl.CLI(1, "restart", tl.CLI(1, "exec", "shop_mq.1", "hostname"))
	wantStarts(5, 5)

	tl.Check(tl.Kill(t.Context(), 1))
	tl.Check(tl.Start(t.Context(), 1))
	wantStarts(6, 6)

	tl.CLI(1, "service", "update", "--detach", "--force", "shop_mq")
	wantStarts(1, 7)

	tl.CLI(1, "stack", "rm", "--wait", "shop")
	f.Deploy(countingServer)
	wantStarts(1, 8)
}
