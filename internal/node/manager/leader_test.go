package manager

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link"
)

func TestAManagerThatEndsHandsOver(t *testing.T) {
	ms := newThreeManagers(t)
	ms[0].HandOver(t.Context())
	if ms[0].raft.IsLeader() {
		t.Error("it still leads")
	}

	waitUntil(t, "another leads", func() bool { return ms[1].raft.IsLeader() || ms[2].raft.IsLeader() })
	alone := newTestSwarm(t)
	alone.HandOver(t.Context())
	if !alone.raft.IsLeader() {
		t.Error("a sole manager gave up the lead")
	}
}

func TestWhileLeadingEndsWithTheLeadership(t *testing.T) {
	ms := newThreeManagers(t)
	ctx, stop := ms[0].WhileLeading(t.Context())
	defer stop()
	if ctx.Err() != nil {
		t.Fatal("the leader's context has ended at once")
	}

	ms[0].HandOver(t.Context())
	waitUntil(t, "the context ends", func() bool { return ctx.Err() != nil })
}

// A manager without a quorum still accepts agent sessions, unless it has restarted and has only its last snapshot.
func TestSessionBarrierWithoutLeader(t *testing.T) {
	ms := newThreeManagers(t)
	m := ms[2]
	if err := m.sessionBarrier(t.Context()); err != nil {
		t.Fatal(err)
	}

	ms[0].stop()
	ms[1].stop()
	waitUntil(t, "nobody leads", func() bool { _, _, ok := m.raft.Leader(); return !ok })
	if err := m.sessionBarrier(t.Context()); err != nil {
		t.Errorf("manager that had caught up: %v", err)
	}

	m.stop()
	m = startManager(t, m.cfg)
	if err := m.sessionBarrier(t.Context()); !errors.Is(err, control.ErrStale) {
		t.Errorf("restarted manager: %v, want ErrStale", err)
	}
}

// A frozen or partitioned leader does not respond, and its connection stays open for seconds.
func TestARequestDoesNotWaitForALeaderThatLeadsNoMore(t *testing.T) {
	ms := newThreeManagers(t)
	asked := make(chan struct{})
	frozen, err := link.NewServer(link.ServerConfig{
		ListenAddr:    "127.0.0.1:0",
		AdvertiseAddr: "127.0.0.1:1",
		Identity:      ms[0].cfg.Identity,
		Log:           slog.New(slog.DiscardHandler),
		Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			close(asked)
			<-r.Context().Done()
		}),
	})
	if err != nil {
		t.Fatal(err)
	}

	go func() { _ = frozen.Run(t.Context()) }()
	l, err := link.Dial(t.Context(), frozen.Addr().String(), link.DialConfig{
		Identity: ms[1].cfg.Identity,
		Log:      slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	_, addr, _ := ms[1].raft.Leader()
	ms[1].peers.byAddr[addr] = &pooledLink{link: l, role: swarm.NodeRoleManager, busy: make(chan struct{}, 1)}

	failed := make(chan error, 1)
	go func() {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://leader/hang", nil)
		resp, err := leaderTransport{ms[1].Manager}.RoundTrip(r)
		if err == nil {
			resp.Body.Close()
			err = errors.New("it was answered")
		}

		failed <- err
	}()
	<-asked
	if err := ms[0].raft.TransferLeadership(t.Context()); err != nil {
		t.Fatal(err)
	}

	select {
	case err := <-failed:
		if !strings.Contains(err.Error(), once.ErrUnknownOutcome.Error()) {
			t.Errorf("it ended with %v", err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("it waits for the old leader")
	}

	// The next request goes to the new leader, and its response can be read in full.
	waitUntil(t, "the new leader answers", func() bool {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://leader"+pathReadIndex, nil)
		resp, err := leaderTransport{ms[1].Manager}.RoundTrip(r)
		if err != nil {
			return false
		}
		defer resp.Body.Close()

		body, err := io.ReadAll(resp.Body)
		return err == nil && resp.StatusCode == http.StatusOK && strings.Contains(string(body), "Index")
	})
}
