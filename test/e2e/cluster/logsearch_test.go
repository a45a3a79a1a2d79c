package cluster_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// followLogs follows a search, for three minutes at most.
func followLogs(tl *e2e.TestLab, format, term string) *bufio.Scanner {
	ctx, cancel := context.WithTimeout(tl.T.Context(), 3*time.Minute)
	dir, socket := filepath.Split(tl.Host(1).Socket) // the whole path may be too long for a socket
	follow := tl.Command(ctx, 1, filepath.Join(tl.Root, "bin", "shoal"), "-H", "unix://"+socket,
		"logs", "--swarm", "--follow", "--format", format, term)
	follow.Dir = dir
	tl.T.Cleanup(func() {
		cancel()
		_ = follow.Wait() // it was killed
	})

	pipe, err := follow.StdoutPipe()
	if err == nil {
		err = follow.Start()
	}
	if err != nil {
		tl.T.Fatal(err)
	}

	return bufio.NewScanner(pipe)
}

func TestLogSearch(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)
	tl.WantRefusal(1, []string{"shoal.logs.keep", "true or false"},
		"service", "create", "--detach", "--label", "shoal.logs.keep=7d", "busybox:latest")

	tl.RunScript("rotated", "seq 6000", "--log-opt", "max-size=40k")
	tl.RunScript("private", "echo secret", "--label", "shoal.logs.keep=false")
	tl.WaitFound(6001)

	ctx := t.Context()
	lines := followLogs(tl, "{{.Text}}", "/^(6000|later)$/")
	wantFollowed := func(want string) {
		if lines.Scan(); lines.Text() != want {
			t.Fatalf("followed %q, want %q", lines.Text(), want)
		}
	}
	wantFollowed("6000")

	tl.RemoveScripts("rotated", "private")
	if err := tl.KillDaemon(ctx, 2); err != nil {
		t.Fatal(err)
	}

	tl.WantRefusal(1, []string{"logs of node2 are missing"}, "logs", "--swarm", "6000")
	if err := tl.Start(ctx, 2); err != nil {
		t.Fatal(err)
	}

	tl.WaitFound(6000)
	tl.RunScript("later", "echo later")
	wantFollowed("later")
}

// TestLogFlood checks that a task which logs up to 100 MB/s pushes out no other service's logs, and reports how long
// tasks take to start beside it.
func TestLogFlood(t *testing.T) {
	testsize.RequireFull(t)

	const keepMB = 200
	tl := e2e.NewLab(t, 2)
	tl.RestartWith(2, "log-keep-size", fmt.Sprint(keepMB, "MB"))
	tl.CreateSwarm(2, 1)
	tl.RunScript("quiet", "seq 1000")
	tl.WaitFound(1000, "service:quiet")
	tl.RemoveScripts("quiet")
	t.Log("starts on an idle node:", timeStarts(tl, "calm"))

	tl.RunScript("spin", "timeout 60 sh -c 'while :; do :; done'")
	t.Log("beside a task that uses one core and logs nothing:", timeStarts(tl, "busy"))
	tl.CLI(1, "service", "rm", "spin")

	// Each round logs 10 MB, counting the JSON around its lines, and takes at least 0.1 s.
	const rounds = 300
	began := time.Now()
	tl.RunScript("flood", fmt.Sprintf(`od -v -x -w48 /dev/urandom | head -50000 >/lines; `+
		`for i in $(seq %d); do sleep 0.1 & cat /lines; wait; done; echo finished; rm /lines`, rounds),
		"--log-opt", "max-size=20m")
	tl.WaitFound(5, "--tail", "5", "service:flood")
	t.Log("beside the flood:", timeStarts(tl, "flooded"))

	_, err := tl.Shoal(t.Context(), 1, "exec", "flood.1", "sh", "-c", "while [ -e /lines ]; do sleep 0.2; done")
	if err != nil {
		t.Fatal(err)
	}

	t.Logf("the flood was %.0f MB/s", 10*rounds/time.Since(began).Seconds())

	tl.WaitFor(time.Minute, "the kept logs are within their limit", func(ctx context.Context) error {
		out, err := tl.Command(ctx, 2, "du", "-sm", filepath.Join(tl.Host(2).Data, "engine/logs/v1")).Output()
		size, _, _ := strings.Cut(string(out), "\t")
		if n, _ := strconv.Atoi(size); n > keepMB {
			return fmt.Errorf("%d MB", n)
		}

		return err
	})
	tl.WaitFound(1, "finished")
	tl.WaitFound(1000, "service:quiet")
}

// timeStarts returns, sorted, how long each of nine services took from its creation to its first line.
func timeStarts(tl *e2e.TestLab, prefix string) []time.Duration {
	lines := followLogs(tl, "{{json .Time}}", "service:"+prefix+"*") // polling would slow the starts

	var all []time.Duration
	for i := range 9 {
		name := fmt.Sprint(prefix, i)
		tl.RunScript(name, "echo started")
		lines.Scan()
		createdAt := tl.CLI(1, "service", "inspect", "--format", "{{json .CreatedAt}}", name)

		var created, started time.Time
		err := errors.Join(created.UnmarshalJSON([]byte(createdAt)), started.UnmarshalJSON(lines.Bytes()))
		if err != nil {
			tl.T.Fatal(err)
		}

		all = append(all, started.Sub(created).Round(time.Millisecond))
	}

	slices.Sort(all)
	return all
}
