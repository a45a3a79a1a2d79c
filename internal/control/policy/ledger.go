package policy

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/order"
)

// Ledger sums the costs of the tasks on nodes during one plan. It reads them only once it is asked about a task whose
// policy has totals.
type Ledger struct {
	snap    *store.Snapshot
	byStack map[string]*cluster.PolicySpec
	used    map[account]cluster.Amounts
}

// account names the tasks of a policy's previews, or its other tasks.
type account struct {
	pattern   string
	isPreview bool
}

// NewLedger returns the ledger of a snapshot.
func NewLedger(snap *store.Snapshot) *Ledger {
	return &Ledger{snap: snap, byStack: map[string]*cluster.PolicySpec{}}
}

// Order returns the tasks in the order in which they get room. Global ones under a total go last: new nodes may have
// made them too many, and they must not take the room of a replica that restarts.
func (l *Ledger) Order(tasks []*cluster.Task) []*cluster.Task {
	goesLast := func(t *cluster.Task) bool { return t.Global && hasTotals(l.findPolicy(t)) }
	if !slices.ContainsFunc(tasks, goesLast) {
		return tasks
	}

	return slices.SortedStableFunc(slices.Values(tasks), func(a, b *cluster.Task) int {
		return order.FalseFirst(goesLast(a), goesLast(b))
	})
}

// WaitReason returns why a task that has no node must not get one, or "".
func (l *Ledger) WaitReason(t *cluster.Task) string {
	p := l.findPolicy(t)
	if !hasTotals(p) {
		return ""
	}

	exceeded := listExceeded(p, l.useAgainst(p, t).Plus(l.addedCost(p, t)))
	if len(exceeded) == 0 {
		return ""
	}

	r := exceeded[0]
	return fmt.Sprintf("waits for room in the total %s of policy %s (%s)", r.Title, p.Stacks, r.Format(*r.In(&p.Total)))
}

// FitsWithout reports whether t would have room once old, a running task of its service, has stopped.
func (l *Ledger) FitsWithout(t, old *cluster.Task) bool {
	p := l.findPolicy(t)
	if !hasTotals(p) {
		return true
	}
	return len(listExceeded(p, l.useAgainst(p, t).Minus(Cost(p, &old.Spec)).Plus(Cost(p, &t.Spec)))) == 0
}

// Remove counts a running task as stopped.
func (l *Ledger) Remove(t *cluster.Task) {
	if p := l.findPolicy(t); hasTotals(p) {
		used, own := l.loadUse(), l.accountOf(p, t)
		used[own] = used[own].Minus(Cost(p, &t.Spec))
	}
}

// Add counts a task that has been given a node.
func (l *Ledger) Add(t *cluster.Task) {
	if p := l.findPolicy(t); hasTotals(p) {
		used, own := l.loadUse(), l.accountOf(p, t)
		used[own] = used[own].Plus(l.addedCost(p, t))
	}
}

// addedCost returns what a task adds to its policy's use. It never runs at the same time as its predecessor, so it adds
// only what it needs beyond that.
func (l *Ledger) addedCost(p *cluster.PolicySpec, t *cluster.Task) cluster.Amounts {
	cost := Cost(p, &t.Spec)
	old := l.snap.PredecessorOf(t)
	if old == nil || !l.snap.MayBeRunning(old) || old.Labels[cluster.LabelStack] != t.Labels[cluster.LabelStack] {
		return cost
	}
	return cost.Minus(Cost(p, &old.Spec))
}

func (l *Ledger) findPolicy(t *cluster.Task) *cluster.PolicySpec {
	stack := t.Labels[cluster.LabelStack]
	p, ok := l.byStack[stack]
	if !ok {
		p = For(l.snap, stack)
		l.byStack[stack] = p
	}
	return p
}

func (l *Ledger) accountOf(p *cluster.PolicySpec, t *cluster.Task) account {
	return account{p.Stacks, l.snap.Preview(t.Labels[cluster.LabelStack]) != nil}
}

// useAgainst returns the use that counts against a task. Production never waits for the room that previews use.
func (l *Ledger) useAgainst(p *cluster.PolicySpec, t *cluster.Task) cluster.Amounts {
	used := l.loadUse()
	production := used[account{pattern: p.Stacks}]
	if own := l.accountOf(p, t); own.isPreview {
		return production.Plus(used[own])
	}
	return production
}

// loadUse goes through all tasks, since those of a removed service take as long to stop as their author likes.
func (l *Ledger) loadUse() map[account]cluster.Amounts {
	if l.used == nil {
		l.used = map[account]cluster.Amounts{}
		for t := range store.List[*cluster.Task](l.snap) {
			if hasTotals(l.findPolicy(t)) && l.snap.MayBeRunning(t) {
				l.Add(t)
			}
		}
	}
	return l.used
}
