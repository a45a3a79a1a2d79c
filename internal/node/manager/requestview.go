package manager

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/usage"
)

// Requests returns the recent requests of the service with this ID or, for "", of all with a route. It needs no leader.
// The result has only what the person in ctx sees.
func (m *Manager) Requests(ctx context.Context, serviceID string) (*shoalapi.Requests, error) {
	snap := m.store.Snapshot()
	if snap.Edge() == nil {
		return nil, errdefs.ErrFailedPrecondition.WithMessage(
			"requests are counted by the edge, which is not enabled: see 'shoal edge enable --help'")
	}

	view := visible.To(ctx)
	sums := m.usage.requests.sum(usage.RecentWindow)
	out := &shoalapi.Requests{
		Seconds:  int(sums.Span / time.Second),
		Services: []shoalapi.ServiceRequests{},
		Missing:  m.silentEdges(snap, true),
	}
	for _, s := range routedServices(snap) {
		if (serviceID == "" || s.ID == serviceID) && view.Sees(snap, s) {
			out.Services = append(out.Services, view.Requests(describeRequests(snap, s, &sums)))
		}
	}

	if s, ok := visible.Get[*cluster.Service](view, snap, serviceID); ok && len(out.Services) == 0 {
		return nil, errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
			"service %s has no route, so the edge sees none of its requests: give it one with --http", s.Spec.Name))
	}

	slices.SortFunc(out.Services, func(a, b shoalapi.ServiceRequests) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// versionTasks describes the running tasks of one version.
type versionTasks struct {
	count  int
	since  time.Time // when the oldest was created
	canary bool
}

func describeRequests(snap *store.Snapshot, s *cluster.Service, sums *usage.RequestSums) shoalapi.ServiceRequests {
	running, total := map[string]versionTasks{}, 0
	for t := range snap.TasksByService(s.ID) {
		if t.Status.State != swarm.TaskStateRunning || !t.WantsToRun() || t.IsSide() {
			continue
		}

		version := cluster.TemplateVersion(&t.Spec)
		v := running[version]
		if v.count == 0 || t.CreatedAt.Before(v.since) {
			v.since = t.CreatedAt
		}
		v.count++
		v.canary = v.canary || t.IsCanary() && s.AwaitsPromotion()
		running[version] = v
		total++
	}

	counted := sums.Services[s.ID]
	versions := slices.AppendSeq(slices.Collect(maps.Keys(running)), maps.Keys(counted))
	slices.SortFunc(versions, func(a, b string) int {
		return cmp.Or(order.FalseFirst(a == "", b == ""), running[a].since.Compare(running[b].since), cmp.Compare(a, b))
	})

	out := shoalapi.ServiceRequests{
		ID:             s.ID,
		Name:           s.Spec.Name,
		Stack:          s.Spec.Labels[cluster.LabelStack],
		RequestFigures: newFigures(total, counted.Sum(), sums),
		Versions:       []shoalapi.VersionRequests{},
	}
	current := cluster.TemplateVersion(&s.Spec.TaskTemplate)
	for _, version := range slices.Compact(versions) {
		out.Versions = append(out.Versions, shoalapi.VersionRequests{
			Version:        version,
			Current:        version == current,
			Canary:         running[version].canary,
			RequestFigures: newFigures(running[version].count, counted[version], sums),
		})
	}

	return out
}

func newFigures(tasks int, r usage.Requests, sums *usage.RequestSums) shoalapi.RequestFigures {
	row := usage.EmptyRow()
	r.Fill(&row, sums.Span)
	return shoalapi.RequestFigures{
		Tasks:      tasks,
		Requests:   r.Total(),
		Errors:     r.Errors(),
		PerSecond:  row[usage.RequestRate],
		ErrorShare: row[usage.ErrorShare],
		P50:        row[usage.P50],
		P95:        row[usage.P95],
		P99:        row[usage.P99],
	}
}

// silentEdges returns the nodes whose edges are missing from the latest round, if the query is about the present.
func (m *Manager) silentEdges(snap *store.Snapshot, isPresent bool) []usage.Missing {
	counted := m.usage.requests.countedEdges()
	reports := m.usage.currentReports()

	out := []usage.Missing{}
	for _, n := range edgeNodes(snap) {
		why := ""
		switch report := reports[n.ID]; {
		case !isPresent || counted[n.ID]:
		case n.Status.State == swarm.NodeStateDown:
			why = "it is down"
		case report == nil:
			why = "its latest report has not reached this manager"
		case report.Edge != nil:
			why = "this manager has had only one report of it"
		default:
			why = "its edge gave no counts: see 'shoal edge ls'"
		}

		if why != "" {
			out = append(out, usage.Missing{Node: nodeSubject(n).Name, Why: why})
		}
	}

	slices.SortFunc(out, func(a, b usage.Missing) int { return cmp.Compare(a.Node, b.Node) })
	return out
}
