package lab_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/testsize"
)

// runScript creates a service whose one task runs a shell script on node2, and then sleeps.
func (tl *testLab) runScript(name, script string, options ...string) {
	tl.shoal(1, slices.Concat(
		[]string{"service", "create", "--detach", "--name", name,
			"--constraint", "node.hostname==node2", "--stop-signal", "KILL"},
		options, []string{"busybox:latest", "sh", "-c", script + "; exec sleep 1000"})...)
}

// waitFound waits until a search finds this many lines.
func (tl *testLab) waitFound(count int, terms ...string) {
	tl.t.Helper()
	tl.waitFor(time.Minute, fmt.Sprint(terms, " is found"), func(context.Context) error {
		out, err := tl.tryShoal(1, append([]string{"logs", "--swarm", "--tail", "all", "--format", "x"}, terms...)...)
		if got := strings.Count(out, "x"); got != count {
			return fmt.Errorf("%d lines, want %d (%v)", got, count, err)
		}

		return nil
	})
}

// followLogs follows a search, for three minutes at most.
func (tl *testLab) followLogs(format, term string) *bufio.Scanner {
	ctx, cancel := context.WithTimeout(tl.t.Context(), 3*time.Minute)
	dir, socket := filepath.Split(tl.Host(1).Socket) // the whole path may be too long for a socket
	follow := tl.Command(ctx, 1, filepath.Join(tl.Root, "bin", "shoal"), "-H", "unix://"+socket,
		"logs", "--swarm", "--follow", "--format", format, term)
	follow.Dir = dir
	tl.t.Cleanup(func() {
		cancel()
		_ = follow.Wait() // it was killed
	})

	pipe, err := follow.StdoutPipe()
	if err == nil {
		err = follow.Start()
	}
	if err != nil {
		tl.t.Fatal(err)
	}

	return bufio.NewScanner(pipe)
}

// removeScripts removes services, and waits until node2 has no container left.
func (tl *testLab) removeScripts(names ...string) {
	tl.shoal(1, append([]string{"service", "rm"}, names...)...)
	tl.waitFor(time.Minute, "the containers are removed", func(context.Context) error {
		if ids := tl.shoal(2, "ps", "-aq"); ids != "" {
			return fmt.Errorf("left: %s", ids)
		}

		return nil
	})
}

func TestLogSearch(t *testing.T) {
	tl := newTestLab(t, 2)
	tl.createSwarm(2, 1)
	tl.wantRefusal(1, []string{"shoal.logs.keep", "true or false"},
		"service", "create", "--detach", "--label", "shoal.logs.keep=7d", "busybox:latest")

	tl.runScript("rotated", "seq 6000", "--log-opt", "max-size=40k")
	tl.runScript("private", "echo secret", "--label", "shoal.logs.keep=false")
	tl.waitFound(6001)

	ctx := t.Context()
	lines := tl.followLogs("{{.Text}}", "/^(6000|later)$/")
	wantFollowed := func(want string) {
		if lines.Scan(); lines.Text() != want {
			t.Fatalf("followed %q, want %q", lines.Text(), want)
		}
	}
	wantFollowed("6000")

	tl.removeScripts("rotated", "private")
	if err := tl.KillDaemon(ctx, 2); err != nil {
		t.Fatal(err)
	}

	tl.wantRefusal(1, []string{"logs of node2 are missing"}, "logs", "--swarm", "6000")
	if err := tl.Start(ctx, 2); err != nil {
		t.Fatal(err)
	}

	tl.waitFound(6000)
	tl.runScript("later", "echo later")
	wantFollowed("later")
}

// TestLogFlood checks that a task which logs up to 100 MB/s pushes out no other service's logs, and reports how long
// tasks take to start beside it.
func TestLogFlood(t *testing.T) {
	testsize.RequireFull(t)

	const keepMB = 200
	tl := newTestLab(t, 2)
	tl.restartWith(2, "log-keep-size", fmt.Sprint(keepMB, "MB"))
	tl.createSwarm(2, 1)
	tl.runScript("quiet", "seq 1000")
	tl.waitFound(1000, "service:quiet")
	tl.removeScripts("quiet")
	t.Log("starts on an idle node:", tl.timeStarts("calm"))

	tl.runScript("spin", "timeout 60 sh -c 'while :; do :; done'")
	t.Log("beside a task that uses one core and logs nothing:", tl.timeStarts("busy"))
	tl.shoal(1, "service", "rm", "spin")

	// Each round logs 10 MB, counting the JSON around its lines, and takes at least 0.1 s.
	const rounds = 300
	began := time.Now()
	tl.runScript("flood", fmt.Sprintf(`od -v -x -w48 /dev/urandom | head -50000 >/lines; `+
		`for i in $(seq %d); do sleep 0.1 & cat /lines; wait; done; echo finished; rm /lines`, rounds),
		"--log-opt", "max-size=20m")
	tl.waitFound(5, "--tail", "5", "service:flood")
	t.Log("beside the flood:", tl.timeStarts("flooded"))

	_, err := tl.Shoal(t.Context(), 1, "exec", "flood.1", "sh", "-c", "while [ -e /lines ]; do sleep 0.2; done")
	if err != nil {
		t.Fatal(err)
	}

	t.Logf("the flood was %.0f MB/s", 10*rounds/time.Since(began).Seconds())

	tl.waitFor(time.Minute, "the kept logs are within their limit", func(ctx context.Context) error {
		out, err := tl.Command(ctx, 2, "du", "-sm", filepath.Join(tl.Host(2).Data, "engine/logs/v1")).Output()
		size, _, _ := strings.Cut(string(out), "\t")
		if n, _ := strconv.Atoi(size); n > keepMB {
			return fmt.Errorf("%d MB", n)
		}

		return err
	})
	tl.waitFound(1, "finished")
	tl.waitFound(1000, "service:quiet")
}

// timeStarts returns, sorted, how long each of nine services took from its creation to its first line.
func (tl *testLab) timeStarts(prefix string) []time.Duration {
	lines := tl.followLogs("{{json .Time}}", "service:"+prefix+"*") // polling would slow the starts

	var all []time.Duration
	for i := range 9 {
		name := fmt.Sprint(prefix, i)
		tl.runScript(name, "echo started")
		lines.Scan()
		createdAt := tl.shoal(1, "service", "inspect", "--format", "{{json .CreatedAt}}", name)

		var created, started time.Time
		err := errors.Join(created.UnmarshalJSON([]byte(createdAt)), started.UnmarshalJSON(lines.Bytes()))
		if err != nil {
			tl.t.Fatal(err)
		}

		all = append(all, started.Sub(created).Round(time.Millisecond))
	}

	slices.Sort(all)
	return all
}

// restartWith restarts the daemon of host n with a further setting in its daemon.json.
func (tl *testLab) restartWith(n int, key string, value any) {
	settings := map[string]any{key: value}
	data, err := os.ReadFile(tl.Host(n).Config)
	if err := errors.Join(err, json.Unmarshal(data, &settings)); err != nil {
		tl.t.Fatal(err)
	}

	data, err = json.Marshal(settings)
	ctx := tl.t.Context()
	if err := errors.Join(err, os.WriteFile(tl.Host(n).Config, data, 0o644), tl.StopDaemon(ctx, n), tl.Start(ctx, n)); err != nil {
		tl.t.Fatal(err)
	}
}
