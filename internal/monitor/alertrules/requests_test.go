package alertrules

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/lib/usage"
)

func newRoutedFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.Put(&cluster.Edge{ID: cluster.SingletonID, Enabled: true})
	f.web(func(s *cluster.Service) { s.Spec.Labels = map[string]string{"shoal.http": "a.test"} })
	return f
}

// count sets the requests of both windows. All took 100 ms.
func (f *fixture) count(span time.Duration, partial bool, total, errors uint64) {
	r := usage.Requests{Statuses: [5]uint64{1: total - errors, 4: errors}}
	r.Latency[usage.BucketOf(100*time.Millisecond)] = total
	sums := usage.RequestSums{Span: span, Partial: partial}
	sums.Add("web", "v", r)
	f.signals.Requests = Requests{sums, sums}
}

// judge returns "holds", "fine" or "unknown".
func (f *fixture) judge(check Check) string {
	for _, v := range check(NewWorld(f.Store.Snapshot(), f.Now, f.signals)) {
		switch {
		case v.Holds:
			return "holds"
		case v.Known():
			return "fine"
		}
	}
	return "unknown"
}

func TestRulesOnRequests(t *testing.T) {
	const whole = usage.ErrorWindow
	f := newRoutedFixture(t)
	for _, c := range []struct {
		above, below  string // neither for service-errors
		span          time.Duration
		partial       bool
		total, errors uint64
		want          string
	}{
		{"", "", whole, false, 200, 10, "holds"},
		{"", "", whole, false, 201, 10, "fine"},
		{"", "", whole, false, 9, 9, "fine"},
		{"", "", whole, false, 0, 0, "fine"},
		{"", "", time.Minute, true, 10, 10, "holds"},
		{"", "", time.Minute, false, 9, 9, "unknown"},
		{"", "", time.Minute, false, 100, 0, "fine"},
		{"", "", whole, true, 0, 0, "unknown"},
		{"", "", 0, true, 0, 0, "unknown"},
		{"error_share=1%", "", time.Minute, false, 100, 2, "holds"},
		{"error_share=1%", "", time.Minute, false, 0, 0, "fine"},
		{"error_share=1%", "", time.Minute, true, 0, 0, "unknown"},
		{"p95=100ms", "", time.Minute, false, 100, 0, "holds"},
		{"p50=100ms", "", time.Minute, false, 100, 0, "fine"},
		{"requests=1", "", time.Minute, true, 120, 0, "holds"},
		{"", "requests=1", time.Minute, false, 0, 0, "holds"},
		{"", "requests=1", time.Minute, true, 30, 0, "unknown"},
		{"", "requests=1", 0, false, 0, 0, "unknown"},
	} {
		check := eachService(serviceErrors)
		if c.above+c.below != "" {
			rule, err := userRule(cluster.AlertRuleSpec{Service: "*", Above: c.above, Below: c.below})
			if err != nil {
				t.Fatal(err)
			}
			check = rule.Check
		}

		f.count(c.span, c.partial, c.total, c.errors)
		if got := f.judge(check); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestRulesOnRequestsAreChecked(t *testing.T) {
	for _, spec := range []cluster.AlertRuleSpec{
		{Service: "*", Above: "p95=250"},
		{Service: "*", Above: "p95=-1s"},
		{Service: "*", Above: "p99=1m"},
		{Service: "*", Above: "error_share=5"},
		{Node: "*", Above: "requests=5"},
	} {
		if CheckCondition(spec) == nil {
			t.Errorf("%+v is accepted", spec)
		}
	}
}

func TestErrorsSayWhereToLook(t *testing.T) {
	const counts = "service-errors: fails 20 % of its requests: 20 of 100 in 5 min; "
	f := newRoutedFixture(t)
	f.count(usage.ErrorWindow, false, 100, 20)
	f.expect(counts + "see 'shoal top --requests web'")

	plantest.Change(f.Swarm, cluster.SingletonID, func(e *cluster.Edge) { e.Enabled = false })
	f.expect()
}
