package view

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/monitor/status"
)

const maxProblems = 50

// CountInto fills in the counts of a status.
func (r Reader) CountInto(out *wire.Status) {
	for _, n := range r.nodeRows() {
		out.Nodes++
		if n.Role == string(swarm.NodeRoleManager) {
			out.Managers++
		}
		if isDown(&n) {
			out.NodesDown++
		}
	}

	for _, s := range r.counted().services {
		if !r.sees(s.Stack) {
			continue
		}

		out.Services++
		if s.verdict.Health == shoalapi.HealthDown || s.State == shoalapi.StateDegraded {
			out.ServicesShort++
		}
	}

	for _, a := range r.Records.Alerts(r.Now, false).Alerts {
		if a.Firing() && a.SilencedBy == "" && r.sees(a.Subject.Stack) {
			out.Alerts++
		}
	}

	problems, more := r.listProblems(func(s cluster.AlertSubject) bool { return r.sees(s.Stack) })
	out.Problems = len(problems) + more
}

// Overview returns all problems, nodes and services.
func (r Reader) Overview() *wire.Overview {
	out := &wire.Overview{
		Nodes:    r.nodeRows(),
		Services: r.serviceRows(r.sees),
		Stacks:   r.judgeStacks(),
		Can:      r.allowedInAnyStack("deploy", "restore-stack"),
	}
	out.Problems, out.MoreProblems = r.listProblems(func(s cluster.AlertSubject) bool { return r.sees(s.Stack) })

	for f := range store.List[*cluster.Follow](r.Records) {
		if r.sees(f.ID) && f.PreviewOf == "" {
			out.Followed = append(out.Followed, f.ID)
		}
	}
	slices.Sort(out.Followed)

	out.Parents = map[string]string{}
	for p := range store.List[*cluster.Preview](r.Records) {
		if r.sees(p.ID) {
			out.Parents[p.ID] = p.Parent
		}
	}
	return out
}

func (r Reader) judgeStacks() map[string]wire.StackState {
	byStack := map[string][]shoalapi.Verdict{}
	for _, s := range r.counted().services {
		if s.Stack != "" && r.sees(s.Stack) {
			byStack[s.Stack] = append(byStack[s.Stack], s.verdict)
		}
	}

	states := map[string]wire.StackState{}
	for name, verdicts := range byStack {
		state := wire.StackState{State: status.Summarize(verdicts).State}
		for _, v := range verdicts {
			if v.State == state.State {
				state.Services++
			}
		}
		states[name] = state
	}
	return states
}

func (r Reader) allowedInAnyStack(actions ...string) (allowed []string) {
	for _, pattern := range r.Person.StackPatterns() {
		allowed = append(allowed, r.Allowed(pattern, actions...)...)
	}
	slices.Sort(allowed)
	return slices.Compact(allowed)
}

func (r Reader) nodeRows() map[string]wire.NodeRow {
	rows := map[string]wire.NodeRow{}
	if r.sees("") {
		for id, n := range r.counted().nodes {
			rows[id] = *n
		}
	}
	return rows
}

func (r Reader) serviceRows(includes func(stack string) bool) map[string]wire.ServiceRow {
	rows := map[string]wire.ServiceRow{}
	for id, s := range r.counted().services {
		if includes(s.Stack) {
			rows[id] = s.ServiceRow
		}
	}
	return rows
}

// problemKey identifies a problem by the alert rule that reports it.
type problemKey struct{ subjectID, rule string }

// keyOf gives one key to the rules that all hold for a service whose tasks keep failing.
func keyOf(a *cluster.AlertInfo) problemKey {
	if a.Rule == status.RuleDown || a.Rule == status.RuleRestarts {
		return problemKey{a.Subject.ID, status.RuleShort}
	}
	return problemKey{a.Subject.ID, a.Rule}
}

// listProblems returns the worst problems of some subjects, and the number of further ones. Problems are the firing
// alerts and what the records show as broken. An alert fires only after a delay, but the console should show the
// problem at once.
func (r Reader) listProblems(includes func(cluster.AlertSubject) bool) (problems []wire.Problem, more int) {
	var alerts, restarts []cluster.AlertInfo
	began := map[problemKey]time.Time{} // a row knows only the latest failure
	for _, a := range r.Records.Alerts(r.Now, false).Alerts {
		if !a.EndedAt.IsZero() {
			continue
		}

		key := keyOf(&a.AlertInfo)
		began[key] = order.Earliest(began[key], a.Since)

		switch {
		case a.Firing() && a.Rule == status.RuleRestarts:
			restarts = append(restarts, a.AlertInfo)
		case isProblem(&a.AlertInfo):
			alerts = append(alerts, a.AlertInfo)
		}
	}

	listed := map[problemKey]bool{}
	broken := slices.Concat(r.brokenNodes(), r.brokenServices(), r.counted().volumeProblems, r.counted().drainProblems)
	for _, a := range slices.Concat(alerts, broken, restarts) {
		if key := keyOf(&a); !listed[key] && includes(a.Subject) {
			listed[key] = true
			a.Since = order.Earliest(a.Since, began[key])
			a.Why = visible.For(r.Person).AlertCause(&a)
			problems = append(problems, newProblem(&a))
		}
	}

	slices.SortFunc(problems, func(a, b wire.Problem) int { // critical before warning, nodes before services
		return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.What, b.What))
	})
	shown := min(len(problems), maxProblems)
	return problems[:shown], len(problems) - shown
}

func newProblem(a *cluster.AlertInfo) wire.Problem {
	p := wire.Problem{
		Level: string(a.Level),
		Kind:  "swarm",
		What:  a.What,
		Why:   a.Why,
		Since: a.Since,
	}

	switch a.Subject.Kind {
	case cluster.KindService:
		p.Kind, p.Name = "service", a.Subject.Name
	case cluster.KindNode:
		p.Kind, p.Name = "node", a.Subject.ID
	case cluster.KindVolume:
		p.Kind, p.Name = "volumes", a.Subject.Name
	case cluster.KindCertificate:
		p.Kind, p.Name = "sites", strings.TrimPrefix(a.Subject.Name, "*")
	case cluster.KindOwnCertificate:
		p.Kind = "sites"
	case cluster.KindImage:
		p.Kind, p.Name = "images", a.Subject.Name
	}
	return p
}

func (s *Swarm) brokenNodes() (broken []cluster.AlertInfo) {
	for n := range store.List[*cluster.Node](s.Records) {
		row := s.counted().nodes[n.ID]
		what := " is down"
		if n.IsTooOld() {
			what = " runs a version that is too old"
		} else if n.IsStopped() {
			what = " has a stopped daemon"
		}

		watched := n.Spec.Availability != swarm.NodeAvailabilityDrain && !cluster.AlertsOff(n.Spec.Labels)
		switch {
		case !watched:
		case isDown(row) || n.IsStopped():
			broken = append(broken, cluster.AlertInfo{
				Rule:    "node-down",
				Subject: cluster.AlertSubject{Kind: cluster.KindNode, ID: n.ID},
				Level:   cluster.AlertCritical,
				What:    row.Name + what,
				Why:     n.Status.Message,
			})
		case row.DiskFull:
			broken = append(broken, cluster.AlertInfo{
				Rule:    "node-disk",
				Subject: cluster.AlertSubject{Kind: cluster.KindNode, ID: n.ID},
				Level:   cluster.AlertCritical,
				What:    row.Name + " has a full disk and takes no new tasks",
			})
		}
	}
	return broken
}

func (s *Swarm) brokenServices() (broken []cluster.AlertInfo) {
	for svc := range store.List[*cluster.Service](s.Records) {
		sum := s.counted().services[svc.ID]
		v := sum.verdict
		if v.Problem == "" || cluster.AlertsOff(svc.Spec.Labels) {
			continue
		}

		a := cluster.AlertInfo{Rule: v.Rule, Level: cluster.AlertWarning, Since: sum.since}
		a.Subject = cluster.AlertSubject{Kind: cluster.KindService, ID: v.ID, Name: v.Name}
		a.Subject.Stack = v.Stack
		a.What, a.Why = v.Name+" "+v.Problem, v.Cause
		if v.Health == shoalapi.HealthDown {
			a.Level = cluster.AlertCritical
		}
		broken = append(broken, a)
	}
	return broken
}
