package alertrules

import (
	"fmt"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// The rule service-errors holds from this share and this number of errors in the [usage.ErrorWindow].
	minErrorShare = 0.05
	minErrors     = 10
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
	advice := fmt.Sprintf("; see 'shoal top --requests %s'", s.Spec.Name)

	switch {
	case !w.hasRoute(s):
		return fine("has no route any more")
	case s.Verdict.Rule == status.RuleErrors: // most of them fail now, however many have passed in the minutes before
		return problem("%s", s.Verdict.Problem).because(s.Verdict.Cause + advice)
	case isHigh && r.Errors() >= minErrors:
		counts := fmt.Sprintf("%d of %d in %s", r.Errors(), r.Total(), formatSpan(sums.Span))
		return problem("%s", status.DescribeErrorShare(r.Errors(), r.Total())).
			because(counts + advice)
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
