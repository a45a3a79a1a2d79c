package alert

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/alertrules"
)

func TestCriticalAlertRepeatsDaily(t *testing.T) {
	const day = 24 * time.Hour
	f := newFixture(t)
	f.set(down, "a")
	f.pass(time.Minute)
	f.expect("ops", "host-a is down")

	for range 2 {
		f.pass(day - time.Second)
		f.expect("ops")
		f.pass(time.Second)
		f.expect("ops", "host-a is down")
	}

	f.Put(&cluster.Silence{ID: "all", Until: f.Now.Add(60 * time.Hour)})
	f.pass(2 * day)
	f.expect("ops")
	f.pass(day)
	f.expect("ops", "host-a is down")

	f.setRule(cluster.AlertRuleSpec{Level: cluster.AlertWarning})
	f.pass(2 * day)
	f.expect("ops")

	f.set(ready, "a")
	f.pass(time.Minute)
	f.expect("ops", "host-a is up again")
}

// signaledPlanner plans with fixed signals.
type signaledPlanner struct {
	Planner
	reconcile.Observed
	signals alertrules.Signals
}

func (p signaledPlanner) Signals() alertrules.Signals { return p.signals }

func (p signaledPlanner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	p.Observed = env.Observed
	env.Observed = p
	return p.Planner.Plan(snap, key, env)
}

func TestEachFaultOfADiskIsSentOnce(t *testing.T) {
	f := newFixture(t)
	passWithFault := func(fault usage.DiskFault) {
		limits := &usage.Limits{DiskFault: fault, NotAfter: f.Now.AddDate(1, 0, 0)}
		planner := signaledPlanner{signals: alertrules.Signals{Reports: map[string]*usage.Report{"a": {Limits: limits}}}}
		f.Settle(planner)
		f.Now = f.Now.Add(interval)
	}

	passWithFault(usage.DiskNoSpace)
	f.expect("ops", "host-a has a full disk, with no space left")
	passWithFault(usage.DiskNoInodes)
	f.expect("ops", "host-a has a full disk, with no inodes left")

	passWithFault(usage.DiskNoSpace)
	passWithFault(usage.DiskNoInodes)
	f.expect("ops")
}
