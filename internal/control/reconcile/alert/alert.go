// Package alert is the planner that opens, fires and clears alerts, and writes the notices about them.
//
// Package alertrules decides which rules hold, and package notify delivers the notices. An alert's change and its
// notices are one group, so a leader's death separates neither from the other.
package alert

import (
	"cmp"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/monitor/alertrules"
)

const (
	key reconcile.Key = "alerts"
	// interval is the time between two checks of all rules. What fires in one check shares a notice.
	interval = 10 * time.Second
	// maxChanges keeps a plan within the size of a Raft entry. The rest follows at once.
	maxChanges = 500

	// Cleared alerts are kept up to this number and age.
	maxCleared    = 500
	maxClearedAge = 30 * 24 * time.Hour
)

// SignalObserver is an optional interface of a [reconcile.Observed]. Without it, only rules about records apply.
type SignalObserver interface {
	Signals() alertrules.Signals
}

// Planner writes alerts and notices. It has a single key.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "alert" }

// Keys triggers a plan when settings change. Everything else waits for the next interval, so that a busy swarm causes
// no more checks than an idle one.
func (p Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	isNewReceiver := e.Kind == cluster.KindReceiver && e.Old == nil
	isSetting := e.Kind == cluster.KindSwarm || e.Kind == cluster.KindAlertRule || e.Kind == cluster.KindSilence
	if isNewReceiver || isSetting {
		return p.AllKeys(snap)
	}
	return nil
}

// AllKeys returns the only key.
func (Planner) AllKeys(*store.Snapshot) []reconcile.Key { return []reconcile.Key{key} }

// Plan checks all rules.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, env reconcile.Env) reconcile.Plan {
	if changes := expireNotice(snap, env.Now); changes != nil {
		return reconcile.Plan{Groups: []store.Group{{Why: "a notice has expired", Changes: changes}}, ReplanAt: env.Now}
	}

	var signals alertrules.Signals
	if o, ok := env.Observed.(SignalObserver); ok {
		signals = o.Signals()
	}

	env.Now = env.Now.Truncate(time.Second) // or a timer's jitter would delay an alert by a whole interval
	b := &planBuilder{snap: snap, env: env, outboxes: openOutboxes(snap)}
	open, cleared := listAlerts(snap)
	b.tidy(cleared)
	b.checkRules(alertrules.NewWorld(snap, env.Now, signals), open)

	plan := reconcile.Plan{ReplanAt: env.Now.Truncate(interval).Add(interval)}
	if b.isFull() {
		plan.ReplanAt = env.Now
	}
	for _, box := range b.outboxes {
		if len(box.alerts) > 0 {
			b.changes = append(b.changes, store.Create(box.newNotice(env.NewID())))
		}
	}
	if len(b.changes) > 0 {
		plan.Groups = []store.Group{{Why: "alerts have changed", Changes: b.changes}}
	}

	return plan
}

type planBuilder struct {
	snap     *store.Snapshot
	env      reconcile.Env
	outboxes []*outbox
	changes  []store.Change
}

func (b *planBuilder) isFull() bool { return len(b.changes) >= maxChanges }

// bySubject holds the open alerts of one rule by their subject's ID.
type bySubject map[string]*cluster.Alert

// listAlerts returns the open alerts by rule, and the cleared ones, latest first.
func listAlerts(snap *store.Snapshot) (open map[string]bySubject, cleared []*cluster.Alert) {
	open = map[string]bySubject{}
	for a := range store.List[*cluster.Alert](snap) {
		switch {
		case a.Cleared():
			cleared = append(cleared, a)
		case open[a.Rule] == nil:
			open[a.Rule] = bySubject{a.Subject.ID: a}
		default:
			open[a.Rule][a.Subject.ID] = a
		}
	}

	slices.SortFunc(cleared, func(a, b *cluster.Alert) int {
		return cmp.Or(b.ClearedAt.Compare(a.ClearedAt), cmp.Compare(a.ID, b.ID))
	})
	return open, cleared
}

// tidy deletes the records that are no longer needed, and adds the notices of cleared alerts that found no room before.
func (b *planBuilder) tidy(cleared []*cluster.Alert) {
	for s := range store.List[*cluster.Silence](b.snap) {
		if !b.env.Now.Before(b.env.DeletionTime(s.Until)) {
			b.remove(s)
		}
	}

	for n := range store.List[*cluster.Notice](b.snap) {
		if _, ok := store.Get[*cluster.Receiver](b.snap, n.ReceiverID); !ok {
			b.remove(n)
		}
	}

	for i, a := range cleared {
		if i >= maxCleared || b.env.Now.After(b.env.DeletionTime(a.ClearedAt.Add(maxClearedAge))) {
			b.remove(a)
		} else if len(a.Notified) > 0 {
			b.save(a, a.AlertInfo, "")
		}
	}
}

func (b *planBuilder) remove(o cluster.Object) {
	if !b.isFull() {
		b.changes = append(b.changes, store.Delete(o))
	}
}
