package alert

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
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
