package manager

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/monitor/history"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	pathExport = "/manager/v1/history" // exportRequest; returns what history.Store.Export writes

	copyTimeout = 10 * time.Minute
	copyBackoff = time.Minute

	nodeQueryTimeout   = 3 * time.Second
	maxNodeQueries     = 32       // at a time, for one request
	maxNodeQueryResult = 32 << 20 // bytes
)

// Metrics answers a query from this manager's history or, for tasks, from the nodes'. It needs no leader. The result
// has only what the person in ctx sees.
func (m *Manager) Metrics(ctx context.Context, q usage.Query) (*usage.Result, error) {
	q.Now = m.store.Now()
	res, err := m.cfg.History.NewResult(q)
	if err != nil {
		return nil, err
	}

	view := visible.To(ctx)
	res.Kills = slices.DeleteFunc(res.Kills, func(k usage.Kill) bool { return !view.SeesUsage(k.Subject) })
	if q.Of == usage.Tasks {
		err = m.queryNodes(ctx, q, res)
	} else {
		res.Series, err = m.cfg.History.QueryAmong(ctx, q, view.SeesUsage)
		res.Missing = m.findMissing(q, res.End)
	}
	if err != nil {
		return nil, err
	}

	slices.SortFunc(res.Missing, func(a, b usage.Missing) int { return cmp.Compare(a.Node, b.Node) })
	slices.SortFunc(res.Series, func(a, b usage.Series) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	return res, nil
}

// findMissing returns the nodes whose values a result that ends at end lacks, each once.
func (m *Manager) findMissing(q usage.Query, end time.Time) []usage.Missing {
	isPresent := q.Now.Sub(end) < time.Minute
	ofRequests := func(name string) bool {
		measure, _ := q.Of.ParseMeasure(name) // checked with the query
		return measure.OfRequests()
	}

	missing := m.silentNodes(q, isPresent)
	if q.Of != usage.Canaries && !slices.ContainsFunc(q.Measures, ofRequests) {
		return missing
	}

	for _, edge := range m.silentEdges(m.store.Snapshot(), isPresent) {
		if !slices.ContainsFunc(missing, func(node usage.Missing) bool { return node.Node == edge.Node }) {
			missing = append(missing, edge)
		}
	}
	return missing
}

// silentNodes returns the nodes without a report if the query is about the present.
func (m *Manager) silentNodes(q usage.Query, isPresent bool) []usage.Missing {
	reports := m.usage.currentReports()

	out := []usage.Missing{}
	for n := range store.List[*cluster.Node](m.store.Snapshot()) {
		why := ""
		switch {
		case q.Of == usage.Nodes && !q.Matches(nodeSubject(n)):
		case !isPresent:
		case n.Status.State == swarm.NodeStateDown:
			why = "it is down"
		case reports[n.ID] == nil:
			why = "its latest report has not reached this manager"
		}

		if why != "" {
			out = append(out, usage.Missing{Node: nodeSubject(n).Name, Why: why})
		}
	}

	return out
}

// queryNodes adds the series of all nodes to res. Every node is asked, since the records forget where tasks ran.
func (m *Manager) queryNodes(ctx context.Context, q usage.Query, res *usage.Result) error {
	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxNodeQueries)
	for n := range store.List[*cluster.Node](m.store.Snapshot()) {
		group.Go(func() error {
			found, err := m.queryNode(ctx, n, q)
			if errdefs.IsInvalidArgument(err) {
				return err
			}

			mu.Lock()
			defer mu.Unlock()

			name := nodeSubject(n).Name
			if err != nil {
				res.Missing = append(res.Missing, usage.Missing{Node: name, Why: err.Error()})
				return nil
			}

			for _, s := range found {
				s.NodeID, s.Node = n.ID, name
				if visible.To(ctx).SeesUsage(s.Subject) {
					res.Series = append(res.Series, s)
				}
			}
			return history.CheckSize(res.Series)
		})
	}

	return group.Wait()
}

func (m *Manager) queryNode(ctx context.Context, n *cluster.Node, q usage.Query) (found []usage.Series, err error) {
	if n.Status.State == swarm.NodeStateDown {
		return nil, errors.New("it is down")
	}

	ctx, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
	defer cancel()

	err = m.callNode(ctx, n.ID, rpc.PathTaskHistory, q, &found, maxNodeQueryResult)
	if err != nil && ctx.Err() != nil {
		return nil, errors.New("it did not respond within " + nodeQueryTimeout.String())
	}

	return found, err
}

type exportRequest struct{ Since time.Time }

func (m *Manager) handleExport(w http.ResponseWriter, r *http.Request) {
	var req exportRequest
	if !rpc.ReadRequest(w, r, &req) {
		return
	}
	if err := m.cfg.History.Export(w, req.Since, m.store.Now()); err != nil { // the reader notices the missing end
		m.log.Debug("cannot send the metrics history", "error", err)
	}
}

// historyCopier fills the gaps in this manager's history from the managers that it was not in contact with.
type historyCopier struct {
	manager *Manager
	copies  errgroup.Group // one at a time
}

func newHistoryCopier(m *Manager) *historyCopier {
	c := &historyCopier{manager: m}
	c.copies.SetLimit(1)
	return c
}

func (c *historyCopier) wait() { _ = c.copies.Wait() }

// catchUp starts to copy from the managers that were reached in the round that ends at end, but not in the one before.
// If a copy takes longer than a round, a short one follows.
func (c *historyCopier) catchUp(ctx context.Context, reached []swarm.Peer, end time.Time) {
	h := c.manager.cfg.History
	var behind []swarm.Peer
	for _, p := range reached {
		if end.Sub(h.Copied(p.NodeID)) <= usage.Interval {
			h.SetCopied(p.NodeID, end)
		} else {
			behind = append(behind, p)
		}
	}
	if len(behind) == 0 || !h.Enabled() {
		return
	}

	c.copies.TryGo(func() error {
		var errs error
		for _, p := range behind {
			errs = errors.Join(errs, c.copyFrom(ctx, p, end))
		}

		if errs != nil && ctx.Err() == nil {
			c.manager.log.Warn("cannot copy the metrics history", "error", errs, "again", copyBackoff)
			_ = wait.Sleep(ctx, copyBackoff)
		}
		return nil
	})
}

func (c *historyCopier) copyFrom(ctx context.Context, p swarm.Peer, end time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()

	l, err := c.manager.peers.get(ctx, p.Addr)
	if err != nil {
		return err
	}

	h := c.manager.cfg.History
	body, err := rpc.PostStream(ctx, l.Client(), pathExport, exportRequest{h.Copied(p.NodeID)})
	if err != nil {
		return err
	}
	defer body.Close()

	if err := h.Import(body); err != nil {
		return err
	}

	h.SetCopied(p.NodeID, end)
	return nil
}
