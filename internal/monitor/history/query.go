package history

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/lib/usage"
)

// The limits of a result.
const (
	maxPoints = 1500      // of a series
	maxValues = 2_000_000 // of all series
	// seriesOverhead is the number of values that take as much space as a series' names and summary.
	seriesOverhead = 50
)

// plan is a valid query, fitted to a ring.
type plan struct {
	ring           int // an index of the layout's rings
	from, to, step int64
	measures       []usage.Measure
}

func invalidf(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

func newPlan(q *usage.Query) (*plan, error) {
	until := cmp.Or(q.Until, q.Now)
	since := cmp.Or(q.Since, until.Add(-time.Hour))
	l := layouts[q.Of]
	switch {
	case l == nil || q.Of == serviceRequests:
		return nil, invalidf("there is no history of %q: choose services, nodes, tasks or canaries", q.Of)
	case q.Step < 0 || q.Points < 0:
		return nil, invalidf("step (%s) and points (%d) cannot be negative", q.Step, q.Points)
	case !isStorable(q.Now.Unix()):
		return nil, invalidf("the manager's clock shows %s: set it by NTP", q.Now.Format(time.RFC3339))
	case since.After(until):
		return nil, invalidf("`since` time (%s) cannot be after `until` time (%s)",
			since.Format(time.RFC3339), until.Format(time.RFC3339))
	}

	p := &plan{}
	for _, name := range q.Measures {
		m, err := q.Of.ParseMeasure(name)
		if err != nil {
			return nil, invalidf("%v", err)
		}
		if !slices.Contains(p.measures, m) {
			p.measures = append(p.measures, m)
		}
	}
	if p.measures == nil {
		p.measures = q.Of.AllMeasures()
	}

	// Use the finest ring that reaches back far enough.
	now := q.Now.Unix()
	clamp := func(t time.Time) int64 { return min(max(t.Unix(), now-l.retention()), now) }
	p.from, p.to = clamp(since), clamp(until)
	p.ring = slices.IndexFunc(l.rings, func(r ring) bool { return now-p.from <= r.span })
	ringStep := l.rings[p.ring].step
	if p.from < p.to {
		p.from = roundDown(p.from, ringStep)
	}

	points := int64(min(cmp.Or(q.Points, maxPoints), maxPoints))
	p.step = roundUp(max(roundUp(p.to-p.from, points)/points, int64(q.Step/time.Second), 1), ringStep)
	return p, nil
}

// NewResult checks a query, and returns a result with its range of time and the kills in it.
func (st *Store) NewResult(q usage.Query) (*usage.Result, error) {
	p, err := newPlan(&q)
	if err != nil {
		return nil, err
	}

	res := &usage.Result{
		Start:   time.Unix(p.from, 0).UTC(),
		End:     time.Unix(p.to, 0).UTC(),
		Step:    p.step,
		Series:  []usage.Series{},
		Kills:   []usage.Kill{},
		Missing: []usage.Missing{},
	}
	st.locked(func() {
		for _, k := range slices.Backward(st.journal.Kills) {
			if !k.At.Before(res.Start) && k.At.Before(res.End) && q.Matches(killSubject(&k, q.Of)) {
				res.Kills = append(res.Kills, k)
			}
		}
	})

	return res, nil
}

// killSubject returns the killed task, its service or its node.
func killSubject(k *usage.Kill, kind usage.Kind) usage.Subject {
	switch kind {
	case usage.Services, usage.Canaries:
		return usage.Subject{ID: k.ServiceID, Name: k.Service}
	case usage.Nodes:
		return usage.Subject{ID: k.NodeID, Name: k.Node}
	}
	return k.Subject
}

// Query returns the series that have rows in the query's range, in no particular order.
func (st *Store) Query(ctx context.Context, q usage.Query) ([]usage.Series, error) {
	return st.QueryAmong(ctx, q, func(usage.Subject) bool { return true })
}

// QueryAmong is [Store.Query] as if there were only the subjects for which exists is true. Others count for no limit.
func (st *Store) QueryAmong(
	ctx context.Context,
	q usage.Query,
	exists func(usage.Subject) bool,
) ([]usage.Series, error) {
	p, err := newPlan(&q)
	if err != nil {
		return nil, err
	}
	if !st.Enabled() {
		return nil, errdefs.ErrUnavailable.WithMessage(`this node keeps no history: its "history-size" is 0`)
	}

	matches := func(s usage.Subject) bool { return q.Matches(s) && exists(s) }
	all, err := st.queryKind(ctx, p, q.Of, matches)
	if err != nil || q.Of != usage.Services || !slices.ContainsFunc(p.measures, usage.Measure.OfRequests) {
		return all, err
	}

	requests, err := st.queryKind(ctx, p, serviceRequests, matches)
	if err != nil {
		return nil, err
	}

	all = joinRequests(all, requests, p, len(q.Measures) > 0)
	return all, CheckSize(all)
}

// joinRequests adds the series of requests to those of the same services. If the query names its measures, each series
// of the result has them all, and a value for some.
func joinRequests(services, requests []usage.Series, p *plan, named bool) []usage.Series {
	byID := map[string]int{}
	for i, s := range services {
		byID[s.ID] = i
	}

	for _, r := range requests {
		i, ok := byID[r.ID]
		if !ok { // no task ran
			services = append(services, r)
			continue
		}

		maps.Copy(services[i].Values, r.Values)
		for _, m := range usage.RequestMeasures() {
			services[i].Summary[m] = r.Summary[m]
		}
	}

	services = slices.DeleteFunc(services, func(s usage.Series) bool { return len(s.Values) == 0 })
	unknown := slices.Repeat([]usage.Value{usage.Unknown()}, int(p.points()))
	for _, s := range services {
		for _, m := range p.measures {
			if s.Values[m.String()] == nil && (named || !m.OfRequests()) {
				s.Values[m.String()] = unknown
			}
		}
	}

	return services
}

func (p *plan) points() int64 { return roundUp(p.to-p.from, p.step) / p.step }

// queryKind returns the series from the files of one kind.
func (st *Store) queryKind(
	ctx context.Context,
	p *plan,
	kind usage.Kind,
	matches func(usage.Subject) bool,
) ([]usage.Series, error) {
	all := []usage.Series{}
	if p.from == p.to {
		return all, nil
	}

	for _, key := range st.keys(kind, p.from, matches) {
		err := st.read(key, func(s *series) error {
			found, err := s.query(p)
			if found != nil {
				all = append(all, *found)
			}
			return err
		})
		if err := cmp.Or(err, ctx.Err(), CheckSize(all)); err != nil {
			return nil, err
		}
	}

	return all, nil
}

// CheckSize refuses more series of one query than a response may hold.
func CheckSize(all []usage.Series) error {
	if len(all) == 0 {
		return nil
	}

	each := seriesOverhead
	for _, values := range all[0].Values {
		each += len(values)
	}
	if each*len(all) > maxValues {
		return invalidf("the result has more than %d values: give a name, or ask for fewer measures or points",
			maxValues)
	}

	return nil
}

// query returns nil if the series has no row in the range.
func (s *series) query(p *plan) (*usage.Series, error) {
	var whole rowSum
	var points []rowSum
	err := s.readRows(s.rings[p.ring], p.from, min(p.to, s.last+1), func(r *row) {
		if points == nil {
			points = make([]rowSum, p.points())
		}
		whole.add(r)
		points[(r.at-p.from)/p.step].add(r)
	})
	if err != nil || points == nil {
		return nil, err
	}

	out := &usage.Series{Subject: s.subject, Summary: whole.mean(), Values: map[string][]usage.Value{}}
	for i := range points {
		mean := points[i].mean()
		for _, m := range p.measures {
			if m.OfRequests() == s.counted {
				out.Values[m.String()] = append(out.Values[m.String()], mean[m])
			}
		}
	}

	return out, nil
}
