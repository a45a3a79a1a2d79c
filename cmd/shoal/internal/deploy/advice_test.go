package deploy

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestFailedDeploySaysWhatServes(t *testing.T) {
	for name, c := range map[string]struct {
		outcome cluster.Outcome
		web     shoalapi.StackService
		want    string
	}{
		"rolled back past a migration": {
			cluster.Outcome{WentBack: true, Migrated: []string{"web"}},
			shoalapi.StackService{Revision: 3},
			"Revision 4 was rolled back.\nThe data stays migrated: no rollback undoes the migration of web.\n" +
				"web still runs revision 3.\nFix the cause, and deploy again.",
		},
		"rolled back in vain": {
			cluster.Outcome{WentBack: true},
			shoalapi.StackService{Revision: 3, IsDown: true},
			"Revision 4 was rolled back.\nweb is down.\nFix the cause, and deploy again.",
		},
		"left to the user": {
			cluster.Outcome{WentBack: true, Stayed: []string{"web"}, ChangedFiles: []string{"/logs/a"}},
			shoalapi.StackService{Revision: 4, IsDown: true},
			"Revision 4 could not be rolled back completely.\n" +
				"web stays at revision 4, because the older program may not read data that the\nnew one has written.\n" +
				"The new one has changed /logs/a.\nIf both versions can use these files, as with uploads and logs, " +
				"the label\nshoal.data.overlap=true lets a failed deploy go back.\n" +
				"web is down.\nTo return to revision 3 anyway: shoal stack rollback shop\n" +
				"Or fix the cause, and run: shoal deploy",
		},
	} {
		c.web.Name, c.web.ID = "web", "id"
		c.outcome.Number, c.outcome.State, c.outcome.Service = 4, cluster.RevisionFailed, "web"
		r := &rollout{stack: "shop", outcome: c.outcome, services: []serviceView{{StackService: c.web}}}

		stack := shoalapi.Stack{RollbackTarget: 3, Services: []shoalapi.StackService{c.web}}
		if got := r.advise(stack, nil); got != c.want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, got, c.want)
		}
	}
}

func TestARollbackToAStoppedServiceDoesNotSayThatItRuns(t *testing.T) {
	web := serviceView{StackService: shoalapi.StackService{Name: "web", ID: "id"}, wasStopped: true}
	web.api.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64)}
	r := &rollout{stack: "shop", services: []serviceView{web}}
	r.outcome.Number, r.outcome.State, r.outcome.Service, r.outcome.WentBack = 4, cluster.RevisionFailed, "web", true

	got := r.advise(shoalapi.Stack{RollbackTarget: 3, Services: []shoalapi.StackService{web.StackService}}, nil)
	if want := "Revision 4 was rolled back.\nweb is stopped, as it was before.\n" + adviceToFix; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestRollbackOfAProgramThatMayHaveMigratedNamesTheCheckpoint(t *testing.T) {
	for name, c := range map[string]struct {
		writers []string // the services whose volumes have a checkpoint
		state   string   // of the stage that changes web
		want    bool
	}{
		"a database beside it": {[]string{"db", "web"}, "failed", true},
		"only its own volumes": {[]string{"web"}, "failed", false},
		"no checkpoint":        {nil, "failed", false},
		"it has not started":   {[]string{"db"}, "waiting", false},
	} {
		r := &rollout{stack: "shop", outcome: cluster.Outcome{Number: 4, Service: "web", WentBack: true}}
		r.stages = []shoalapi.Stage{
			{Name: cluster.StageCheckpoint, Services: c.writers, State: "done"},
			{Name: cluster.StageServices, Services: []string{"web"}, State: c.state},
		}

		checkpoints := []shoalapi.StackCheckpoint{{Revision: 3, Before: 4, IsChosen: true}}
		got := r.advise(shoalapi.Stack{RollbackTarget: 3, Checkpoints: checkpoints}, nil)
		if strings.Contains(got, "shoal stack rollback --with-data --to 3 shop") != c.want {
			t.Errorf("%s: got\n%s\nwant the command that takes the data back: %t", name, got, c.want)
		}
	}
}
