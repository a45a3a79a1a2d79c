package alertrules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

const (
	// The rule service-errors holds from this share and this number of errors in the [usage.ErrorWindow].
	minErrorShare = 0.05
	minErrors     = 10
	// suspectUpdateAge is how long after an update errors are put down to it.
	suspectUpdateAge = 15 * time.Minute
)

// Requests holds what the edges have counted in the [usage.RecentWindow], and in the [usage.ErrorWindow].
type Requests struct{ Recent, ForErrors usage.RequestSums }

func (w *World) hasRoute(s *service) bool {
	return w.snap.Edge() != nil && labels.WantEdge(s.Spec.Labels)
}

func serviceErrors(w *World, s *service) Verdict {
	sums := &w.signals.Requests.ForErrors
	r := sums.Services[s.ID].Sum()
	isHigh := r.Total() > 0 && float64(r.Errors()) >= minErrorShare*float64(r.Total())

	switch {
	case !w.hasRoute(s):
		return fine("has no route any more")
	case s.Verdict.Rule == status.RuleErrors: // most of them fail now, however many have passed in the minutes before
		return problem("%s", s.Verdict.Problem).because(s.Verdict.Cause + "; " + w.adviseOnErrors(s))
	case isHigh && r.Errors() >= minErrors:
		counts := fmt.Sprintf("%d of %d in %s", r.Errors(), r.Total(), formatSpan(sums.Span))
		return problem("%s", status.DescribeErrorShare(r.Errors(), r.Total())).
			because(counts + "; " + w.adviseOnErrors(s))
	case sums.Span < usage.ErrorWindow && (isHigh || r.Total() == 0), sums.Partial && r.Total() == 0:
		return unknown() // the missing rounds or edges may have the errors
	}
	return fine("has few errors again")
}

func formatSpan(d time.Duration) string {
	if d%time.Minute == 0 {
		return fmt.Sprintf("%d min", d/time.Minute)
	}
	return fmt.Sprintf("%d s", d/time.Second)
}

// adviseOnErrors names the likeliest cause: a volume that is unavailable, or a recent update and the command that takes
// it back. Without either, it says where the errors can be seen.
func (w *World) adviseOnErrors(s *service) string {
	if v := w.findLostData(s); v != nil {
		return fmt.Sprintf("volume %s on %s is unavailable: see 'shoal volume ls --swarm'",
			v.Name, homes.Hostname(w.snap, v.Home))
	}

	// If the errors have stopped, the update may be what stopped them.
	recent := w.signals.Requests.Recent.Services[s.ID].Sum()
	hasRecovered := recent.Total() > 0 && recent.Errors() == 0

	at, former := w.findUpdate(s)
	if former == nil || hasRecovered || w.now.Sub(at) > suspectUpdateAge {
		return fmt.Sprintf("see 'shoal top --requests %s'", s.Spec.Name)
	}

	update := "it was updated"
	if image := cluster.ImageOf(&s.Spec); image != cluster.ImageOf(former) {
		name, _, _ := strings.Cut(image, "@")
		update += " to " + name
	}
	update += " at " + at.UTC().Format("15:04 UTC")

	if former != s.PreviousSpec {
		return update + " and changed since: deploy the former version again"
	}
	return fmt.Sprintf("%s: take that back with 'shoal service rollback %s'", update, s.Spec.Name)
}

// findLostData returns a lost volume that the service or another service of its stack needs, or nil.
func (w *World) findLostData(s *service) *cluster.Volume {
	stack := s.Spec.Labels[cluster.LabelStack]
	isRelated := func(t *cluster.Task) bool {
		user, ok := store.Get[*cluster.Service](w.snap, t.ServiceID)
		isInStack := ok && stack != "" && user.Spec.Labels[cluster.LabelStack] == stack
		return isInStack || t.ServiceID == s.ID
	}

	for v := range store.List[*cluster.Volume](w.snap) {
		if homes.HoldsData(v) && homes.IsLost(w.snap, v) && slices.ContainsFunc(homes.Needs(w.snap, v), isRelated) {
			return v
		}
	}
	return nil
}

// findUpdate returns when the service's template began to reach its tasks, and a spec with the template before. That is
// nil if there was none, or if the service has been rolled back.
func (w *World) findUpdate(s *service) (at time.Time, former *swarm.ServiceSpec) {
	u := cmp.Or(s.UpdateStatus, &swarm.UpdateStatus{})
	switch {
	case s.HookWait != nil, u.State == swarm.UpdateStateRollbackStarted, u.State == swarm.UpdateStateRollbackPaused,
		u.State == swarm.UpdateStateRollbackCompleted:
		return at, nil
	case u.StartedAt != nil && s.PreviousSpec != nil && !cluster.SameTemplate(s.SpecBeforeUpdate(), &s.Spec):
		return *u.StartedAt, s.PreviousSpec
	}

	// Any later change, such as scaling, replaces the status and the previous spec. Only the tasks remember.
	tasks := slices.SortedFunc(w.snap.TasksByService(s.ID), func(a, b *cluster.Task) int {
		return b.CreatedAt.Compare(a.CreatedAt)
	})
	for _, t := range slices.DeleteFunc(tasks, (*cluster.Task).IsSide) {
		if spec := (&swarm.ServiceSpec{TaskTemplate: t.Spec}); !cluster.SameTemplate(spec, &s.Spec) {
			return at, spec
		}
		at = t.CreatedAt
	}

	return at, nil
}

// judgeRequests judges a measure of requests.
func (t *threshold) judgeRequests(w *World, s *service) Verdict {
	sums := &w.signals.Requests.Recent
	r := sums.Services[s.ID].Sum()
	row := usage.EmptyRow()
	r.Fill(&row, sums.Span)
	value := row[t.measure]

	switch {
	case !w.hasRoute(s):
		return fine("has no route")
	case sums.Span == 0:
		return unknown()
	case sums.Partial && (!value.Known() || t.measure == usage.RequestRate && value <= t.limit):
		return unknown() // the missing edges may tip the balance
	case !value.Known():
		return fine("has no requests")
	}
	return t.judge(value)
}
