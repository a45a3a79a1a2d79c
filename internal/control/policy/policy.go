// Package policy holds stacks to their [cluster.Policy]. Its functions are pure.
//
// Whenever a service is written, package control has [Admit] put the policy's limits, constraints and egress into its
// spec, so planners and nodes see an ordinary service. [CheckQuota] then refuses it unless the most tasks that all
// services may have at a time fit the totals.
//
// Tasks also come about without a write: a node joins under a global service, or an update rolls itself back. So the
// scheduler has the last word, and gives a task a node only if a [Ledger] has room for it.
//
// A policy also grants host paths. Package roles lets operators mount them, and [Fill] marks them for the node.
//
// Setting a policy changes no service. [Describe] names those that are not under it yet.
// See docs/internals/design/authorization.md.
package policy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// For returns the policy of a stack, or nil.
func For(snap *store.Snapshot, stack string) *cluster.PolicySpec {
	if preview := snap.Preview(stack); preview != nil {
		return forPreview(snap, preview, preview.HasData())
	}
	if stack == "" || snap.Count(cluster.KindPolicy) == 0 {
		return nil
	}

	for p := range store.List[*cluster.Policy](snap) {
		if p.Spec.Covers(stack) {
			return &p.Spec
		}
	}
	return nil
}

// The value of [cluster.LabelPolicy] is a list of terms, such as "pids=100; swap=0; node.role==worker".
const (
	termSeparator = "; "
	swapTerm      = "swap=0"
	egressTerm    = "egress="
)

func formatLimitTerm(r cluster.Resource, amount int64) string { return fmt.Sprint(r.Name, "=", amount) }

// Fill returns spec with the settings of p, which may be nil, in place of those of an earlier policy. So a file gives
// the same result as the spec that was stored for it. Fill does not modify what spec points to.
func Fill(p *cluster.PolicySpec, spec swarm.ServiceSpec) swarm.ServiceSpec {
	fillHostPaths(p, &spec.TaskTemplate)

	terms, wasFilled := spec.Labels[cluster.LabelPolicy]
	if p == nil && !wasFilled {
		return spec
	}

	s := readSettings(&spec)
	s.removeTerms(strings.Split(terms, termSeparator))
	if p != nil {
		s.addDefaults(p)
	}

	s.writeTo(&spec)
	return spec
}

// settings is a copy of the parts of a spec that a policy fills.
type settings struct {
	limits, reserved cluster.Amounts
	swap             *int64
	constraints      []string
	labels           map[string]string
}

func readSettings(spec *swarm.ServiceSpec) *settings {
	t := &spec.TaskTemplate
	s := &settings{
		limits:      limitsOf(t),
		reserved:    reservationsOf(t),
		swap:        swapOf(t),
		constraints: slices.Clone(constraintsOf(t)),
		labels:      map[string]string{},
	}

	maps.Copy(s.labels, spec.Labels)
	return s
}

// removeTerms removes what a policy has added. A value that the user has changed since is the user's, and stays.
func (s *settings) removeTerms(terms []string) {
	isAdded := func(term string) bool { return slices.Contains(terms, term) }
	for _, r := range cluster.Resources {
		if limit := r.In(&s.limits); isAdded(formatLimitTerm(r, *limit)) {
			*limit = 0
		}
	}

	if s.swap != nil && *s.swap == 0 && isAdded(swapTerm) {
		s.swap = nil
	}
	if isAdded(egressTerm + s.labels[cluster.LabelEgress]) {
		delete(s.labels, cluster.LabelEgress)
	}

	s.constraints = slices.DeleteFunc(s.constraints, isAdded)
	delete(s.labels, cluster.LabelPolicy)
}

func (s *settings) addDefaults(p *cluster.PolicySpec) {
	var terms []string
	filled := withDefaults(p, s.limits, s.reserved)
	for _, r := range cluster.Resources {
		if limit := *r.In(&filled); limit != *r.In(&s.limits) {
			terms = append(terms, formatLimitTerm(r, limit))
		}
	}
	s.limits = filled

	if s.swap == nil && p.Default.MemoryBytes > 0 { // or the task would get as much swap again
		s.swap = new(int64)
		terms = append(terms, swapTerm)
	}
	if _, ok := s.labels[cluster.LabelEgress]; !ok && p.Egress != "" {
		s.labels[cluster.LabelEgress] = p.Egress
		terms = append(terms, egressTerm+p.Egress)
	}

	for _, c := range p.Constraints {
		if !slices.Contains(s.constraints, c) {
			s.constraints = append(s.constraints, c)
			terms = append(terms, c)
		}
	}

	if len(terms) > 0 {
		s.labels[cluster.LabelPolicy] = strings.Join(terms, termSeparator)
	}
}

// writeTo leaves the parts that do not change in their form, since another form would restart the tasks.
func (s *settings) writeTo(spec *swarm.ServiceSpec) {
	spec.Labels = s.labels

	t := &spec.TaskTemplate
	if s.limits != limitsOf(t) || (s.swap == nil) != (swapOf(t) == nil) {
		t.Resources = new(*cmp.Or(t.Resources, &swarm.ResourceRequirements{}))
		t.Resources.SwapBytes = s.swap
		t.Resources.Limits = nil
		if s.limits != (cluster.Amounts{}) {
			t.Resources.Limits = new(swarm.Limit(s.limits))
		}
	}

	if !slices.Equal(s.constraints, constraintsOf(t)) {
		t.Placement = new(*cmp.Or(t.Placement, &swarm.Placement{}))
		t.Placement.Constraints = append([]string(nil), s.constraints...)
	}
}

// Limits returns a task's limits, with the defaults of p, which may be nil, for those that it lacks.
func Limits(p *cluster.PolicySpec, t *swarm.TaskSpec) cluster.Amounts {
	if p == nil {
		return limitsOf(t)
	}
	return withDefaults(p, limitsOf(t), reservationsOf(t))
}

// withDefaults fills in missing limits. None may be below its reservation.
func withDefaults(p *cluster.PolicySpec, limits, reserved cluster.Amounts) cluster.Amounts {
	fill := func(limit, fallback, reserved int64) int64 {
		if limit > 0 || fallback == 0 {
			return limit
		}
		return max(fallback, reserved)
	}

	return cluster.Amounts{
		NanoCPUs:    fill(limits.NanoCPUs, p.Default.NanoCPUs, reserved.NanoCPUs),
		MemoryBytes: fill(limits.MemoryBytes, p.Default.MemoryBytes, reserved.MemoryBytes),
		Pids:        fill(limits.Pids, p.Default.Pids, 0),
	}
}

func limitsOf(t *swarm.TaskSpec) cluster.Amounts {
	if t.Resources == nil || t.Resources.Limits == nil {
		return cluster.Amounts{}
	}
	return cluster.Amounts(*t.Resources.Limits)
}

func reservationsOf(t *swarm.TaskSpec) cluster.Amounts {
	r := cluster.Reservations(t)
	return cluster.Amounts{NanoCPUs: r.NanoCPUs, MemoryBytes: r.MemoryBytes}
}

func swapOf(t *swarm.TaskSpec) *int64 {
	if t.Resources == nil {
		return nil
	}
	return t.Resources.SwapBytes
}

func constraintsOf(t *swarm.TaskSpec) []string {
	if t.Placement == nil {
		return nil
	}
	return t.Placement.Constraints
}

func stackOf(s *cluster.Service) string { return s.Spec.Labels[cluster.LabelStack] }
