package deploy_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestAGreedyBuildDisturbsNothing builds on the leader with all of the cap's memory, all cores and 2 GB of disk, and
// then with more memory than the cap. No manager calls an election, and no task ends.
func TestAGreedyBuildDisturbsNothing(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	for n := 1; n <= 3; n++ {
		tl.RestartWith(n, "builder", map[string]any{"memory": "256MB"})
	}

	tl.CreateSwarm(3, 3)
	leader := tl.WaitLeader(1, time.Minute)
	tl.CLI(1, "node", "update", "--label-add", "shoal.builder=true", tl.Host(leader).Name)
	tl.CLI(1, "service", "create", "--detach", "--name", "web", "--replicas", "6", "hello:1")
	tasks := tl.WaitRunning(1, "web", 6, time.Minute)
	elections := countElections(tl)

	// Random bytes are the most work for BuildKit, which compresses them outside the cap. The pages of the files
	// take what memory the tmpfs leaves.
	began := time.Now()
	out, err := deployDockerfile(tl, leader%3+1, fmt.Sprintf(`FROM busybox
RUN --mount=type=tmpfs,target=/memory head -c 200000000 /dev/zero >/memory/taken && \
	for i in $(seq %d); do (while :; do :; done) & done; \
	for i in 1 2 3 4; do head -c 500000000 /dev/urandom >/big$i; done
`, 4*runtime.NumCPU()))
	if err != nil || !strings.Contains(out, "on "+tl.Host(leader).Name) {
		t.Fatalf("got %v and %s, want a build on the leader", err, out)
	}
	t.Logf("the deploy took %s; the daemon's peak: %d kB",
		time.Since(began).Round(time.Second), tl.DaemonMemory(leader, "VmHWM"))

	_, err = deployDockerfile(tl, 1, "FROM busybox\nRUN tail /dev/zero\n")
	for _, want := range []string{"Dockerfile:2:", "limit of 256MiB", "shoal.builder=true"} {
		if got := strings.Join(strings.Fields(fmt.Sprint(err)), " "); !strings.Contains(got, want) {
			t.Errorf("a build without enough memory: got %s, want %q", got, want)
		}
	}

	if got := countElections(tl); got != elections {
		t.Errorf("the logs tell of %d elections, and of %d before the builds", got, elections)
	}

	after, err := tl.Tasks(t.Context(), 1, "web")
	tl.Check(err)
	isNewOrEnded := func(task lab.Task) bool {
		isOld := slices.ContainsFunc(tasks, func(old lab.Task) bool { return old.ID == task.ID })
		return !isOld || task.Desired != "Running"
	}
	if len(after) != len(tasks) || slices.ContainsFunc(after, isNewOrEnded) {
		t.Errorf("got the tasks %+v, want %+v", after, tasks)
	}
}

// deployDockerfile deploys a service without tasks that is built from a Dockerfile, through host n.
func deployDockerfile(tl *e2e.TestLab, n int, dockerfile string) (string, error) {
	dir := tl.T.TempDir()
	file := filepath.Join(dir, "compose.yaml")
	tl.Check(os.WriteFile(file, []byte("services: {app: {build: ., deploy: {replicas: 0}}}"), 0o600))
	tl.Check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(dockerfile), 0o600))

	ctx, cancel := context.WithTimeout(tl.T.Context(), 8*time.Minute)
	defer cancel()
	return tl.Shoal(ctx, n, "stack", "deploy", "--detach", "-c", file, "shop")
}

// countElections counts the lines in which a daemon has logged that it lost or called for a leader.
func countElections(tl *e2e.TestLab) (count int) {
	hosts, err := tl.Hosts()
	tl.Check(err)
	for _, h := range hosts {
		log, err := os.ReadFile(h.Log)
		tl.Check(err)
		count += strings.Count(string(log), "swarm leadership changed")
		count += strings.Count(string(log), "starting election")
	}

	return count
}
