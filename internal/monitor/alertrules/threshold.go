package alertrules

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/timespec"
	"shoal.dev/shoal/internal/lib/usage"
)

// threshold is the condition of a user's rule.
type threshold struct {
	pattern string
	measure usage.Measure
	limit   usage.Value
	below   bool
}

func userRule(spec cluster.AlertRuleSpec) (Rule, error) {
	switch {
	case (spec.Service == "") == (spec.Node == ""):
		return Rule{}, errors.New("a rule watches either services or nodes: give --service or --node, '*' for all")
	case (spec.Above == "") == (spec.Below == ""):
		return Rule{}, errors.New("a rule has one condition: give --above or --below, such as --above cpu=1.5")
	}

	t := &threshold{pattern: cmp.Or(spec.Service, spec.Node), below: spec.Below != ""}
	kind, check := usage.Services, eachService(t.judgeService)
	if spec.Node != "" {
		kind, check = usage.Nodes, eachNode(t.judgeNode)
	}

	text := cmp.Or(spec.Above, spec.Below)
	if err := t.parse(kind, text); err != nil {
		return Rule{}, fmt.Errorf("invalid condition %q: %w", text, err)
	}

	condition := fmt.Sprintf("%s %s: %s", kind, t.pattern, t)
	return Rule{cluster.AlertRuleStatus{Spec: spec, Condition: condition}, check}, nil
}

func (t *threshold) parse(kind usage.Kind, text string) (err error) {
	name, value, ok := strings.Cut(text, "=")
	if !ok {
		return errors.New("give MEASURE=VALUE, such as cpu=1.5 or memory=2G")
	}

	t.measure, err = kind.ParseMeasure(name)
	if err != nil {
		return err
	}

	u := unitOf(t.measure)
	limit, err := u.parse(strings.TrimSpace(value))
	t.limit = usage.Value(limit)
	if err != nil || !t.limit.Known() {
		return fmt.Errorf("%s takes %s", t.measure, u.example)
	}
	if t.below && t.limit == 0 {
		return errors.New("no value is below 0")
	}

	return nil
}

func (t *threshold) String() string {
	side := "above"
	if t.below {
		side = "below"
	}
	return fmt.Sprintf("%s %s %s", t.measure, side, unitOf(t.measure).format(float64(t.limit)))
}

func (t *threshold) judgeService(w *World, s *service) Verdict {
	switch {
	case !cluster.MatchesName(t.pattern, s.Spec.Name):
		return fine("is no longer watched")
	case t.below && s.IsExcused():
		return unknown()
	case t.below && s.Intent.Reason.IsAboutSleep() && !s.IsStuck:
		return fine("is asleep")
	case t.measure.OfRequests():
		return t.judgeRequests(w, s)
	case s.Running == 0:
		return t.judge(0)
	case s.usage == nil:
		return unknown()
	case s.partial && s.usage[t.measure] <= t.limit: // the missing nodes may tip the balance
		return unknown()
	}
	return t.judge(s.usage[t.measure])
}

func (t *threshold) judgeNode(w *World, n *cluster.Node) Verdict {
	report := w.signals.Reports[n.ID]
	switch {
	case !cluster.MatchesName(t.pattern, nodeName(n)):
		return fine("is no longer watched")
	case report == nil:
		return unknown()
	}
	return t.judge(report.Node[t.measure])
}

func (t *threshold) judge(value usage.Value) Verdict {
	switch {
	case !value.Known():
		return unknown()
	case t.below && value < t.limit, !t.below && value > t.limit:
		return problem("has %s", t).because("measured: " + unitOf(t.measure).format(float64(value)))
	}
	return fine("no longer has " + t.String())
}

// unit reads and prints the values of a measure.
type unit struct {
	example string
	parse   func(string) (float64, error)
	format  func(float64) string
}

func unitOf(m usage.Measure) unit {
	switch m {
	case usage.Memory, usage.MemoryPeak, usage.TaskMemoryPeak, usage.Swap, usage.Disk:
		return unit{"a size, such as 500M or 2G", parseSize, units.BytesSize}
	case usage.Received, usage.Sent, usage.Read, usage.Written:
		return unit{"a size per second, such as 10M", parseRate, formatRate}
	case usage.LimitPeak, usage.Pressure, usage.ErrorShare:
		return unit{"a share, such as 80% or 0.8", parseShare, formatShare}
	case usage.CPU, usage.CPUPeak, usage.TaskCPUPeak, usage.IOWait, usage.Steal:
		return unit{"a number of cores, such as 1.5", parseNumber, formatNumber}
	case usage.P50, usage.P95, usage.P99:
		return unit{"a time of up to 16s, such as 250ms", parseLatency, formatLatency}
	}
	return unit{"a number, such as 100", parseNumber, formatNumber}
}

func parseNumber(text string) (float64, error) { return strconv.ParseFloat(text, 64) }
func parseRate(text string) (float64, error)   { return parseSize(strings.TrimSuffix(text, "/s")) }

func parseSize(text string) (float64, error) {
	n, err := units.RAMInBytes(text)
	return float64(n), err
}

func parseShare(text string) (float64, error) {
	number, inPercent := strings.CutSuffix(text, "%")
	share, err := parseNumber(strings.TrimSpace(number))
	if inPercent {
		share /= 100
	}
	if share > 1 {
		return 0, strconv.ErrRange
	}
	return share, err
}

// parseLatency refuses what no percentile can exceed: the last bucket counts as its start.
func parseLatency(text string) (float64, error) {
	d, err := timespec.Duration(text)
	if d >= usage.BucketBound(usage.NumBuckets-2) {
		return 0, strconv.ErrRange
	}
	return d.Seconds(), err
}

func formatLatency(v float64) string {
	return time.Duration(v * float64(time.Second)).Round(100 * time.Microsecond).String()
}

func formatNumber(v float64) string { return strconv.FormatFloat(math.Round(v*1000)/1000, 'f', -1, 64) }
func formatRate(v float64) string   { return units.BytesSize(v) + "/s" }
func formatShare(v float64) string  { return fmt.Sprintf("%.3g %%", 100*v) }
