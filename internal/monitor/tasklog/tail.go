package tasklog

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// nodePollInterval is how often a followed search looks for nodes that have joined or left.
	nodePollInterval = 2 * time.Second
	// resumeOverlap is how far before a node's last heartbeat following resumes, for lines that were written late.
	resumeOverlap = 2 * time.Second
)

// tail follows a search on all nodes.
type tail struct {
	searcher *Searcher
	req      logquery.Request
	starts   map[string]time.Time // where each node's page ended, by node ID
	began    time.Time            // the start for nodes that sent no page

	mu   sync.Mutex // serializes emit
	emit func([]logquery.Message) error
	fail context.CancelCauseFunc
}

func newTail(s *Searcher, req logquery.Request, emit func([]logquery.Message) error) *tail {
	return &tail{
		searcher: s,
		req:      req,
		starts:   map[string]time.Time{},
		began:    time.Now(),
		emit:     emit,
	}
}

// run follows the nodes that q selects. The client already knows of those in missing.
func (t *tail) run(ctx context.Context, q *logquery.Query, missing []logquery.Missing) error {
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, t.fail = context.WithCancelCause(ctx)
	defer t.fail(nil)

	followed := map[string]context.CancelFunc{} // by node ID
	for {
		nodes, err := t.searcher.selectNodes(ctx, q)
		if err != nil {
			return err
		}

		removed := maps.Clone(followed)
		for _, node := range nodes {
			delete(removed, node.ID)
			if followed[node.ID] != nil || node.Description.Hostname == "" { // it is still joining
				continue
			}

			nodeCtx, cancel := context.WithCancel(ctx)
			followed[node.ID] = cancel
			warned := slices.ContainsFunc(missing, func(m logquery.Missing) bool { return m.Node == nodeName(node) })
			wg.Go(func() { t.followNode(nodeCtx, node, warned) })
		}

		for id, cancel := range removed {
			cancel()
			delete(followed, id)
		}

		if err := wait.Sleep(ctx, nodePollInterval); err != nil {
			return err
		}
	}
}

func (t *tail) send(messages ...logquery.Message) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if err := t.emit(messages); err != nil {
		t.fail(err)
	}
}

// followNode emits a node's new lines until ctx is done. It reconnects, and warns once about each outage.
func (t *tail) followNode(ctx context.Context, node swarm.Node, warned bool) {
	position := resumePoint{from: cmp.Or(t.starts[node.ID], t.began), newest: map[string]logquery.Cursor{}}
	lastHeard := time.Now()
	backoff := wait.NewBackoff(minBackoff, maxBackoff)
	for {
		sent := maps.Clone(position.newest)
		isRepeat := func(l logquery.Line) bool { return l.Cursor().Compare(sent[l.TaskID]) <= 0 }

		req := searchRequest{Request: t.req, From: position.from}
		err := t.searcher.ask(ctx, node, followPath, req, func(resp searchResponse) {
			lines := slices.DeleteFunc(resp.Page.Lines, isRepeat)
			if len(lines) > 0 {
				t.send(lineMessages(lines)...)
			}

			position.advance(lines, resp.Through)
			if !resp.Through.IsZero() { // the node has caught up
				clear(sent)
				lastHeard = time.Now()
				warned = false
				backoff.Reset()
			}
		})

		if !warned && ctx.Err() == nil && time.Since(lastHeard) >= unreachableTimeout {
			warned = true
			missing := []logquery.Missing{{Node: nodeName(node), Why: err.Error()}}
			t.send(logquery.Message{Summary: &logquery.Summary{Missing: missing}})
		}

		if wait.Sleep(ctx, backoff.NextBackOff()) != nil {
			return
		}
	}
}

// resumePoint is where following a node continues after a broken connection.
type resumePoint struct {
	from   time.Time
	newest map[string]logquery.Cursor // the last line sent of each task, if it is not before from
}

func (p *resumePoint) advance(lines []logquery.Line, through time.Time) {
	for _, l := range lines {
		if c := l.Cursor(); c.Compare(p.newest[l.TaskID]) > 0 {
			p.newest[l.TaskID] = c
		}
	}

	if from := through.Add(-resumeOverlap); from.After(p.from) {
		p.from = from
		maps.DeleteFunc(p.newest, func(_ string, c logquery.Cursor) bool { return c.Time < from.UnixNano() })
	}
}
