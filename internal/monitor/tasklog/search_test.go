package tasklog_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/linktest"
	"shoal.dev/shoal/internal/monitor/tasklog"
)

// memoryStore holds the lines of one task, all of which match.
type memoryStore struct {
	task     string
	maxLines int // per page, as if time ran out
	hangs    bool
	stuck    bool // returns the cursor that it got
	err      error

	mu    sync.Mutex
	lines []logquery.Line
}

func (s *memoryStore) add(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	l := logquery.Line{Time: time.Now(), Text: text, Offset: int64(len(s.lines))}
	l.TaskID = s.task
	s.lines = append(s.lines, l)
}

func (s *memoryStore) all() []logquery.Line {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.lines)
}

func (s *memoryStore) Search(
	ctx context.Context,
	q *logquery.Query,
	before logquery.Cursor,
	limit int,
) (page logquery.Page, _ error) {
	if s.hangs {
		<-ctx.Done()
	}
	if s.stuck {
		return logquery.Page{Before: before}, nil
	}

	lines := slices.DeleteFunc(s.all(), func(l logquery.Line) bool {
		return l.Time.UnixNano() > q.Until || !before.IsZero() && l.Cursor().Compare(before) >= 0
	})
	page.Merge(logquery.Page{Lines: lines}, min(limit, s.maxLines))
	return page, s.err
}

func (s *memoryStore) Follow(
	ctx context.Context,
	q *logquery.Query,
	emit func([]logquery.Line, time.Time) error,
) error {
	for sent := 0; ctx.Err() == nil; {
		lines := s.all()[sent:]
		sent += len(lines)
		err := emit(slices.DeleteFunc(lines, func(l logquery.Line) bool {
			return l.Time.UnixNano() < q.Since
		}), time.Now())
		if err != nil {
			return err
		}

		select {
		case <-time.After(200 * time.Millisecond):
		case <-ctx.Done():
		}
	}

	return ctx.Err()
}

func (s *memoryStore) Forget(context.Context, *logquery.Query) (logquery.Forgotten, error) {
	return logquery.Forgotten{Bytes: 10}, s.err
}

// addSearchNode adds a node that serves searches.
func (sw *testSwarm) addSearchNode(id string, state swarm.NodeState) *memoryStore {
	s := &memoryStore{task: id, maxLines: 100}
	sw.stores[id] = s
	sw.connect(id)
	sw.write(func(tx *store.Tx) {
		n := &cluster.Node{}
		n.ID, n.Description.Hostname, n.Status.State = id, "host-"+id, state
		tx.Write(store.Create(n))
	})
	return s
}

func (sw *testSwarm) searcher() *tasklog.Searcher {
	return &tasklog.Searcher{Nodes: sw.control.Nodes, NodeTransport: sw.reach}
}

// search returns the lines and warnings until ctx is done, and the last cursor.
func (sw *testSwarm) search(ctx context.Context, req logquery.Request) (got []string, before logquery.Cursor) {
	err := sw.searcher().SearchLogs(ctx, req, func(messages []logquery.Message) error {
		for _, m := range messages {
			if m.Line != nil {
				got = append(got, m.Node+" "+m.Text)
				continue
			}

			before = m.Before
			for _, missing := range m.Missing {
				got = append(got, missing.Node+": "+missing.Why)
			}
		}

		return nil
	})
	if err != nil && ctx.Err() == nil {
		sw.Error(err)
	}

	return got, before
}

func (sw *testSwarm) wantTexts(got []string, want ...string) {
	sw.Helper()
	if !slices.Equal(got, want) {
		sw.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestSearchPagesWithASlowNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t)
		a, b := sw.addSearchNode("a", swarm.NodeStateReady), sw.addSearchNode("b", swarm.NodeStateReady)
		b.maxLines = 2

		var want, got []string
		for range 10 {
			for _, s := range []*memoryStore{a, a, a, b} { // at the same time
				s.add(fmt.Sprint(len(want)))
				want = append(want, fmt.Sprint("host-", s.task, " ", len(want)))
			}

			time.Sleep(time.Second)
		}

		for req := (logquery.Request{Limit: 7}); len(got) == 0 || !req.Before.IsZero(); {
			page, before := sw.search(t.Context(), req)
			if len(page) > req.Limit || t.Failed() {
				t.Fatalf("page %v", page)
			}

			got = append(got, page...)
			req.Before = before
		}

		slices.Reverse(got)
		sw.wantTexts(got, want...)
	})
}

func TestAStuckNodeDoesNotHoldUpPaging(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t)
		sw.addSearchNode("b", swarm.NodeStateReady).stuck = true
		a := sw.addSearchNode("a", swarm.NodeStateReady)
		a.add("older")
		a.add("newer")

		_, before := sw.search(t.Context(), logquery.Request{Limit: 1})
		got, _ := sw.search(t.Context(), logquery.Request{Limit: 1, Before: before})
		sw.wantTexts(got, "host-a older", "host-b: its answer repeats an earlier page")
	})
}

func TestSearchNamesMissingNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t)
		sw.addSearchNode("down", swarm.NodeStateDown)
		sw.addSearchNode("hung", swarm.NodeStateReady).hangs = true
		damaged := sw.addSearchNode("bad", swarm.NodeStateReady)
		damaged.err = errors.New("a file is damaged")
		damaged.add("found")

		got, _ := sw.search(t.Context(), logquery.Request{Limit: 5})
		sw.wantTexts(got, "host-bad found", "host-bad: a file is damaged", "host-down: it is down",
			"host-hung: it did not answer within 10s")

		forgotten, err := sw.searcher().ForgetLogs(t.Context(), []string{"service:web -node:old"})
		if err != nil || forgotten.Bytes != 20 || len(forgotten.Missing) != 2 {
			t.Errorf("forgot %+v, %v", forgotten, err)
		}
	})
}

func TestFollowedSearchResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t)
		a := sw.addSearchNode("a", swarm.NodeStateReady)
		a.add("beyond the page")
		a.add("past")
		time.Sleep(time.Second)
		a.add("at the start")

		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan []string)
		go func() {
			got, _ := sw.search(ctx, logquery.Request{Limit: 1, Follow: true})
			done <- got
		}()

		time.Sleep(time.Minute)
		a.add("before the cut")
		time.Sleep(time.Second)
		sw.disconnect("a", true)
		a.add("during the cut")
		time.Sleep(time.Minute)
		sw.connect("a")
		time.Sleep(time.Minute)
		sw.addSearchNode("b", swarm.NodeStateReady).add("joined")
		time.Sleep(time.Minute)

		cancel()
		sw.wantTexts(<-done, "host-a past", "host-a at the start", "host-a before the cut",
			"host-a: no manager has a connection to it", "host-a during the cut", "host-b joined")
	})
}

func TestSearchRefusals(t *testing.T) {
	sw := newTestSwarm(t, "n1")
	for _, query := range []string{"", "web", "service:web secret", "service:web stream:stderr",
		"service:web until:2026-01-01T00:00:00Z"} {
		if _, err := sw.searcher().ForgetLogs(t.Context(), []string{query}); !errdefs.IsInvalidArgument(err) {
			t.Errorf("forgetting %q: %v", query, err)
		}
	}

	err := sw.searcher().SearchLogs(t.Context(), logquery.Request{Query: []string{"node:n9"}}, nil)
	if !errdefs.IsNotFound(err) {
		t.Errorf("an unknown node: %v", err)
	}

	worker := sw.searcher()
	worker.NodeTransport = func(context.Context, string) (http.RoundTripper, error) {
		return linktest.Dial(t, tasklog.Handler(nil, &memoryStore{}),
			link.Peer{NodeID: "w", Role: swarm.NodeRoleWorker}), nil
	}

	got, _ := worker.ForgetLogs(t.Context(), []string{"service:web"})
	if got.Bytes > 0 || !strings.Contains(fmt.Sprint(got), "only managers") {
		t.Errorf("a worker got %+v", got)
	}
}
