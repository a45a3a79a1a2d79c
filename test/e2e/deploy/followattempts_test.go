package deploy_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// waitDeployLogs waits until the hosts' disks have this many logs of deploys from Git in all.
func waitDeployLogs(fl e2e.FollowLab, want int, hosts ...int) {
	fl.T.Helper()
	fl.WaitFor(time.Minute, "the deploy logs", func(context.Context) error {
		var all []string
		for _, n := range hosts {
			files, _ := filepath.Glob(filepath.Join(fl.Host(n).Data, "swarm/raft/deploy-logs/*.json"))
			all = append(all, files...)
		}
		if len(all) != want {
			return fmt.Errorf("got %q, want %d files", all, want)
		}
		return nil
	})
}

// TestFollowGitKeepsLogs reads a failed build's log after the next push, and after its leader has lost power.
func TestFollowGitKeepsLogs(t *testing.T) {
	fl := newFollowLab(t, 3)
	fl.CreateSecret("shop", "shop_git", e2e.GitToken)
	fl.CLI(1, "env", "set", "-p", "shop", "PASSWORD=marked-value")
	broken := fl.Commit("shop", "Break it", map[string]string{
		"compose.yaml": "services: {web: {build: {context: ., args: [PASSWORD]}}}",
		"Dockerfile":   "FROM busybox\nARG PASSWORD\nRUN echo cause $((6*7)) $PASSWORD; seq 9000; echo $PASSWORD; false\n",
	})
	fl.WantRefusal(2, []string{"stack history --log " + broken},
		"stack", "follow", "--safe-policy=false", "--git", fl.Url+"shop", "--secret", "shop_git", "--ca",
		fl.CaFile, "shop")

	fl.Commit("shop", "Fix it", map[string]string{
		"compose.yaml": "services: {web: {image: 'hello:1', deploy: {replicas: 0}}}",
	})
	fl.CLI(2, "stack", "sync", "shop")
	waitDeployLogs(fl, 6, 1, 2, 3)

	leader := fl.WaitLeader(1, time.Minute)
	others := []int{leader%3 + 1, (leader+1)%3 + 1}
	fl.Check(fl.Kill(t.Context(), leader))
	for _, n := range others {
		fl.WaitPrints(n, "stack following shop", "failed "+broken+" Break it")
		out := fl.CLI(n, "stack", "history", "--log", broken, "shop") +
			fl.CLI(n, "stack", "following", "--format", "json", "shop")
		if !strings.Contains(out, "cause 42 ${PASSWORD}") || strings.Contains(out, "marked-value") {
			t.Errorf("on node%d: got %.2000s, want the cause without the variable's value", n, out)
		}
	}

	fl.CLI(others[0], "stack", "rm", "shop")
	waitDeployLogs(fl, 0, others...)
}
