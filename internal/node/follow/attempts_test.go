package follow

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

// newLogs runs the logs of a manager, which can reach peer unless that is nil.
func (w *world) newLogs(peer *Logs) *Logs {
	l := &Logs{Dir: w.t.TempDir(), Store: w.store, Log: slog.New(slog.DiscardHandler)}
	l.ReadBarrier = func(context.Context) error { return nil }
	l.AskManagers = func(_ context.Context, r LogRequest) (shoalapi.FollowLog, error) {
		if peer == nil {
			return shoalapi.FollowLog{}, ErrNoLog
		}
		return peer.ReadLocal(r)
	}

	go l.Run(w.t.Context())
	return l
}

func TestEveryManagerKeepsTheLastTenLogsUntilTheStackIsRemoved(t *testing.T) {
	inWorld(t, func(w *world) {
		other := w.newLogs(w.logs)
		wantFiles := func(want int) {
			for _, l := range []*Logs{w.logs, other} {
				if files, _ := os.ReadDir(l.Dir); len(files) != want {
					w.t.Errorf("got %d logs, want %d", len(files), want)
				}
			}
		}

		w.follow("shop", "a/0")
		running, err := other.Read(w.t.Context(), LogRequest{Attempt: w.record().LastAttempt().ID})
		if err != nil || !running.IsRunning || running.Text != "Commit a/0 Change it\n" {
			w.t.Errorf("got %+v and %v, want the start of a running log", running, err)
		}

		for i := range 12 {
			w.pass(deployTime)
			w.push(fmt.Sprint("bad/", i+1))
		}
		w.pass(deployTime)
		wantFiles(cluster.MaxFollowAttempts)

		oldest := w.record().Attempts[0]
		got, err := other.ReadLocal(LogRequest{Attempt: oldest.ID, Offset: len("Commit ")})
		if err != nil || got.IsRunning || !strings.HasPrefix(got.Text, "bad/3 ") || oldest.Result.Details == "" {
			w.t.Errorf("got %+v and %v for %+v, want the third failure", got, err, oldest)
		}

		w.write(store.Delete(w.record()))
		wantFiles(0)
	})
}

func TestAManagerWithOldRecordsKeepsItsLogs(t *testing.T) {
	l := &Logs{Dir: durabletest.Copy(t, "testdata/format-1"), Store: store.New()}
	l.ReadBarrier = func(context.Context) error { return errors.New("no leader") }
	files, _ := os.ReadDir(l.Dir)
	if err := l.removeForgotten(t.Context(), files); err == nil {
		t.Error("got no error, want that of the barrier")
	}

	got, err := l.ReadLocal(LogRequest{Attempt: "attempt"})
	if err != nil || got.Offset != 5 || got.Text != "the end\n" || got.Next != 13 {
		t.Errorf("got %+v and %v, want the stored log", got, err)
	}
}

func TestALongLogKeepsItsEnd(t *testing.T) {
	o, line := newOutput(maxLog), strings.Repeat("x", 1023)+"\n"
	for range 5000 {
		fmt.Fprint(o, line)
	}

	got := o.read(0, maxLog)
	if len(got.Text) != maxLog || got.Skipped+maxLog != 5000*len(line) || len(o.text) > 2*maxLog {
		t.Errorf("got %d bytes after %d, and %d in memory, want the last %d", len(got.Text), got.Skipped, len(o.text), maxLog)
	}
}

func TestACommitIsRetriedOnceForEachChangeOfAMissingVariable(t *testing.T) {
	inWorld(t, func(w *world) {
		w.write(store.Create(&cluster.Variables{Stack: "shop"}))
		set := func(name, value string) {
			v := cluster.ShallowCopy(w.store.Snapshot().Variables("shop", false))
			v.VariableSet, _ = v.Apply(cluster.VariableChange{Set: map[string]string{name: value}}, "anna", time.Now())
			w.write(store.PutSpec(v))
			w.pass(deployTime)
		}

		w.follow("shop", "needy/1")
		set("OTHER", "x")
		w.wantCount("fetches", 1)
		if got := w.record().LastAttempt().MissingVariables; !slices.Equal(got, []string{"PW"}) {
			w.t.Errorf("got the missing variables %q, want PW", got)
		}

		for i := range maxStarts {
			set("PW", fmt.Sprint("wrong", i))
		}
		w.pass(time.Hour)
		w.wantCount("fetches", 1+maxStarts)

		set("PW", "hunter2")
		w.want("needy/1", cluster.FollowDeployed, "", 1)
	})
}

func TestASyncAllowsALossToOneCommit(t *testing.T) {
	inWorld(t, func(w *world) {
		wantAllowed := func(want ...string) {
			w.t.Helper()
			w.pass(deployTime)
			if !slices.Equal(w.allowed, want) {
				w.t.Errorf("got %q allowed, want %q", w.allowed, want)
			}
		}
		sync := func(commit string) {
			synced := *w.record()
			synced.Status = cluster.FollowStatus{AllowOnce: "data,routes", AllowCommit: commit}
			w.write(store.PutBoth(&synced))
		}

		w.follow("shop", "a/1")
		wantAllowed()
		sync("")
		wantAllowed("data", "routes")
		w.push("b/2")
		wantAllowed()
		sync("a/1")
		wantAllowed()
	})
}
