package machines

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/monitor/status"
)

func TestOnlyAServiceThatIsWorseOffIsALoss(t *testing.T) {
	count := func(running, desired uint64, reason intent.Reason, trouble string) taskCount {
		c := taskCount{ServiceStatus: swarm.ServiceStatus{RunningTasks: running, DesiredTasks: desired}}
		c.verdict.Intent = intent.Intent{Reason: reason, Trouble: trouble}
		return c
	}
	up, down, asleep := count(1, 1, intent.Serving, ""), count(0, 1, intent.Serving, ""), count(0, 0, intent.Asleep, "")
	stranded, crashing := count(0, 0, intent.Asleep, "node a is down"), up
	crashing.verdict.Rule = status.RuleRestarts

	for name, tt := range map[string]struct {
		before, after taskCount
		want          string
	}{
		"back":               {up, up, ""},
		"lost":               {up, down, "is left with 0 of 1 tasks"},
		"lost, old manager":  {count(2, 2, "", ""), count(1, 2, "", ""), "is left with 1 of 2 tasks"},
		"down before":        {down, down, ""},
		"crashing before":    {crashing, down, ""},
		"fallen asleep":      {up, asleep, ""},
		"being restored":     {up, count(0, 1, intent.Restoring, ""), ""},
		"cannot wake":        {asleep, stranded, "cannot start again: node a is down"},
		"could not wake yet": {stranded, stranded, ""},
	} {
		if got := describeLoss(tt.before, tt.after); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
