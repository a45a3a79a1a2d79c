package containerd

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// logServer starts a syslog server on a Unix socket. next returns the next line's text, or "" on timeout.
func logServer(t *testing.T, socket string) (next func(time.Duration) string) {
	t.Helper()
	ln, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { ln.Close() })
	lines := make(chan string, 10_000)
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go func() {
				defer conn.Close()
				for s := bufio.NewScanner(conn); s.Scan(); {
					_, text, _ := strings.Cut(s.Text(), "]: ")
					lines <- text
				}
			}()
		}
	}()
	return func(d time.Duration) string {
		select {
		case s := <-lines:
			return s
		case <-time.After(d):
			return ""
		}
	}
}

// Lines reach a log server in order and exactly once despite an outage, which the container does not notice.
func TestLogServer(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	socket := filepath.Join(t.TempDir(), "log")
	h := logConfig("syslog", "syslog-address=unix://"+socket, "cache-max-size=8k",
		"cache-max-file=100", "tag={{.Name}}")
	count := func(from, to int) []string {
		return []string{"sh",
			"-c", fmt.Sprintf("i=%d; while [ $i -lt %d ]; do echo line $i; i=$((i+1)); done", from, to)}
	}

	id := fx.create(t, engine.Spec{Name: "away", Config: &container.Config{Cmd: count(0, 400)}, HostConfig: &h})
	run := func(id string) {
		t.Helper()
		if err := fx.engine.Start(t.Context(), id); err != nil {
			t.Fatal(err)
		}

		done, err := fx.engine.Wait(t.Context(), id, container.WaitConditionNotRunning)
		if err != nil {
			t.Fatal(err)
		}

		if r := <-done; r.ExitCode != 0 || r.Err != nil {
			t.Fatalf("%+v", r)
		}
	}
	run(id) // the server is still down
	if got := strings.Count(fx.readLog(t, id), "line "); got != 400 {
		t.Errorf("%d lines can be read here; want 400", got)
	}

	next := logServer(t, socket)
	expect := func(from, to int) {
		t.Helper()
		for i := from; i < to; i++ {
			if got, want := next(20*time.Second), fmt.Sprint("line ", i); got != want {
				t.Fatalf("the server got %q; want %q", got, want)
			}
		}
	}
	expect(0, 400)

	// Flush returns before the deadline only if the shipment has finished by itself.
	ctx, cancel := context.WithTimeout(t.Context(), 9*time.Second)
	defer cancel()
	fx.engine.shipper.Flush(ctx, id)
	if ctx.Err() != nil {
		t.Error("still shipping the log of an exited container")
	}

	// Neither a second run nor a daemon restart resends old lines.
	run(id)
	expect(0, 400)
	c, err := fx.engine.ledger.Find(id)
	if err != nil {
		t.Fatal(err)
	}

	fx.engine.shipper.Start(fx.engine.runCtx, c)

	// The last lines of an auto-removed container still arrive.
	short := fx.create(t, engine.Spec{
		Name:   "short",
		Config: &container.Config{Cmd: count(1000, 1100)},
		HostConfig: &container.HostConfig{
			LogConfig:  h.LogConfig,
			AutoRemove: true,
		},
	})

	gone, err := fx.engine.Wait(t.Context(), short, container.WaitConditionRemoved)
	if err != nil {
		t.Fatal(err)
	}

	if err := fx.engine.Start(t.Context(), short); err != nil {
		t.Fatal(err)
	}

	<-gone
	expect(1000, 1100)
	if got := next(100 * time.Millisecond); got != "" {
		t.Errorf("the server also got %q", got)
	}
}

// An unreachable log server does not block removal, and cache-disabled prevents reading the log.
func TestLogServerAway(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	h := logConfig("syslog", "syslog-address=unix://"+filepath.Join(t.TempDir(), "nobody"), "cache-disabled=true")
	id := fx.create(t, engine.Spec{Config: &container.Config{Cmd: []string{"sh", "-c", "echo x"}}, HostConfig: &h})
	if err := fx.engine.Start(t.Context(), id); err != nil {
		t.Fatal(err)
	}

	err := fx.engine.Logs(t.Context(), id, engine.LogOptions{Stdout: true, Tail: -1}, func(engine.LogLine) error {
		return nil
	})
	if !errdefs.IsNotImplemented(err) || err.Error() != "configured logging driver does not support reading" {
		t.Errorf("logs: %v", err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := fx.engine.Remove(ctx, id, true); err != nil {
		t.Error(err)
	}

	if _, err := os.Stat(fx.engine.cfg.containerDir(id)); !os.IsNotExist(err) {
		t.Errorf("the container's directory still exists: %v", err)
	}

	invalid := logConfig("gelf")
	_, _, err = fx.engine.Create(t.Context(), engine.Spec{
		Config:     &container.Config{Image: "busybox:test"},
		HostConfig: &invalid,
	})
	if !errdefs.IsInvalidArgument(err) || err.Error() != "gelf-address is a required parameter" {
		t.Errorf("create: %v", err)
	}
}
