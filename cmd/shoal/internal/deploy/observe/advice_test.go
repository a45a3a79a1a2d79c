package observe

import (
	"strings"
	"testing"
	"time"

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
				"/logs/a changed while the new one ran.\n" +
				"web is down.\nTo return to revision 3 anyway:\n  shoal stack rollback shop",
		},
	} {
		c.web.Name, c.web.ID = "web", "id"
		c.outcome.Number, c.outcome.State, c.outcome.Service = 4, cluster.RevisionFailed, "web"
		r := Snapshot{stack: "shop", outcome: c.outcome, services: []serviceView{{StackService: c.web}}}

		stack := shoalapi.Stack{RollbackTarget: 3, Services: []shoalapi.StackService{c.web}}
		if got := r.advise(stack, nil); got != c.want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, got, c.want)
		}
	}
}

func TestOnlyAServiceThatKeptItsTasksStillRuns(t *testing.T) {
	r := Snapshot{stack: "shop", began: time.Now()}
	r.outcome.Number, r.outcome.State, r.outcome.Service, r.outcome.WentBack = 4, cluster.RevisionFailed, "api", true

	stack := shoalapi.Stack{RollbackTarget: 2}
	for _, c := range []struct {
		name     string
		revision int
		created  time.Duration
	}{{"api", 2, -time.Hour}, {"unchanged", 4, time.Second}, {"web1", 2, time.Second}, {"web2", 2, time.Second}} {
		task := swarm.Task{Status: swarm.TaskStatus{State: swarm.TaskStateRunning}}
		task.CreatedAt = r.began.Add(c.created)

		s := shoalapi.StackService{Name: c.name, ID: c.name, Revision: c.revision}
		stack.Services = append(stack.Services, s)
		r.services = append(r.services, serviceView{StackService: s, tasks: []swarm.Task{task}})
	}

	want := "Revision 4 was rolled back.\nweb1 and web2 run revision 2 again.\napi still runs revision 2.\n"
	if got := r.advise(stack, nil); got != want+adviceToFix {
		t.Errorf("got\n%s\nwant\n%s", got, want+adviceToFix)
	}
}

func TestARollbackToAStoppedServiceDoesNotSayThatItRuns(t *testing.T) {
	web := serviceView{StackService: shoalapi.StackService{Name: "web", ID: "id"}, wasStopped: true}
	web.api.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64)}
	r := Snapshot{stack: "shop", services: []serviceView{web}}
	r.outcome.Number, r.outcome.State, r.outcome.Service, r.outcome.WentBack = 4, cluster.RevisionFailed, "web", true

	got := r.advise(shoalapi.Stack{RollbackTarget: 3, Services: []shoalapi.StackService{web.StackService}}, nil)
	if want := "Revision 4 was rolled back.\nweb is stopped, as it was before.\n" + adviceToFix; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestOnlyEvidenceLeadsToAdviceOnTheData(t *testing.T) {
	files, web := []string{"/logs/a"}, []string{"web"}
	for want, outcome := range map[string]cluster.Outcome{
		"":                             {},
		"To take the data back too":    {Migrated: web},
		"web has had a connection":     {Connected: web},
		"but at most by appended text": {LeftFiles: files, HasOnlyAppended: true},
		"ran, and those changes stay":  {LeftFiles: files},
		"Shoal cannot tell whether":    {Stayed: web},
	} {
		outcome.Number, outcome.State, outcome.Service, outcome.WentBack = 4, cluster.RevisionFailed, "web", true
		r := Snapshot{stack: "shop", outcome: outcome}

		checkpoints := []shoalapi.StackCheckpoint{{Revision: 3, Before: 4, IsChosen: true}}
		got := r.advise(shoalapi.Stack{RollbackTarget: 3, Checkpoints: checkpoints}, nil)
		commands := strings.Count(got, "shoal stack rollback")
		hasCommand := commands == 1 && strings.Contains(got, "shoal stack rollback --with-data --to 3 shop")
		if !strings.Contains(got, want) || hasCommand == (want == "") || commands > 1 {
			t.Errorf("got\n%s\nwant %q, and one command only with that", got, want)
		}
	}
}

func TestAdviceNamesOnlyAWayBackThatHelps(t *testing.T) {
	web, files := []string{"web"}, []string{"/data/a"}
	for name, c := range map[string]struct {
		outcome  cluster.Outcome
		isChosen bool
		want     string
	}{
		"a changed host folder":                   {cluster.Outcome{Stayed: web, HostFolders: []string{"/srv"}}, true, "shop"},
		"a log in a host folder":                  {cluster.Outcome{LeftFiles: files, HasOnlyAppended: true, LeftDataAlone: true}, true, ""},
		"an earlier failure without a checkpoint": {cluster.Outcome{Stayed: web}, false, "--with-data --before 4 shop"},
		"a failed restore":                        {cluster.Outcome{Restore: cluster.RestoreOutcome{IsDone: true}}, false, "--with-data --undo shop"},
	} {
		r := Snapshot{stack: "shop", outcome: c.outcome}
		r.outcome.Number, r.outcome.State, r.outcome.Service, r.outcome.WentBack = 4, cluster.RevisionFailed, "web", true

		checkpoints := []shoalapi.StackCheckpoint{{Revision: 2, Before: 4, Option: "--to 2", IsChosen: c.isChosen}}
		advice := r.advise(shoalapi.Stack{RollbackTarget: 2, Checkpoints: checkpoints}, nil)

		_, rest, _ := strings.Cut(advice, "shoal stack rollback ")
		if got, _, _ := strings.Cut(rest, "\n"); got != c.want {
			t.Errorf("after %s: got\n%s\nwant a rollback with the arguments %q", name, advice, c.want)
		}
	}
}

func TestAFailedFirstDeployNamesNoFilesThatStay(t *testing.T) {
	if got := describeUndo(cluster.Outcome{Number: 1, LeftFiles: []string{"/a"}}); len(got) > 0 {
		t.Errorf("got %q, want nothing", got)
	}
}

func TestALiveRevisionThatFailsAgainIsNotCalledRolledBack(t *testing.T) {
	if got := describeUndo(cluster.Outcome{Number: 1, WasLive: true, WentBack: true}); len(got) > 0 {
		t.Errorf("got %q, want nothing", got)
	}
}

func TestAdviceNamesEachServiceThatHasFailed(t *testing.T) {
	r := Snapshot{stack: "shop", outcome: cluster.Outcome{Number: 4, Service: "b", WentBack: true}}
	var stack shoalapi.Stack
	for _, name := range []string{"a", "b"} {
		findings := []cluster.Finding{{Kind: cluster.FindingWrongPort, WasRolledBack: true}}
		s := shoalapi.StackService{Name: name, ID: name, Revision: 3, Findings: findings}
		r.services, stack.Services = append(r.services, serviceView{StackService: s}), append(stack.Services, s)
	}

	if got, want := r.advise(stack, nil), "a and b still run revision 3."; !strings.Contains(got, want) {
		t.Errorf("got\n%s\nwant %q", got, want)
	}
}

func TestAdviceOffersTheCodeAloneIfAnotherServiceMayHaveWritten(t *testing.T) {
	r := Snapshot{stack: "shop"}
	r.outcome = cluster.Outcome{Number: 4, State: cluster.RevisionFailed, Service: "web", WentBack: true}
	r.outcome.Stayed, r.outcome.OtherWriters = []string{"web"}, []string{"worker"}
	r.outcome.ChangedFiles = []string{"/media/a.jpg"}

	checkpoints := []shoalapi.StackCheckpoint{{Revision: 3, Before: 4, IsChosen: true}}
	got := r.advise(shoalapi.Stack{RollbackTarget: 3, Checkpoints: checkpoints}, nil)

	want := "Revision 4 could not be rolled back completely. " +
		"web stays at revision 4, because the older program may not read data that the new one may have written. " +
		"/media/a.jpg changed while the new one ran. The writer may also be worker. " +
		"If the new version has not changed the data, take only the code back: shoal stack rollback shop " +
		"To take the code and the data back: shoal stack rollback --with-data --to 3 shop"
	if strings.Join(strings.Fields(got), " ") != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestAdviceTakesNoWorkingSiteBack(t *testing.T) {
	const stays = "Revision 4 could not be rolled back completely. " +
		"web stays at revision 4, because that version works, and the data may have moved on. "
	const back = "To return to revision 3 anyway: shoal stack rollback shop"
	const migrated = "The data stays migrated: no rollback undoes the migration of web. "

	for name, c := range map[string]struct {
		migrated []string
		isDown   bool
		want     string
	}{
		"all is up": {[]string{"web"}, false, stays + migrated + adviceToFix},
		"the old worker fails on the migrated data": {[]string{"web"}, true, stays + migrated +
			"worker is down. To take the code and the data back, without the writes since the deploy: " +
			"shoal stack rollback --with-data --to 3 shop " + adviceToFix},
		"it fails beside another volume": {nil, true, stays + "worker is down. " + back},
	} {
		r := Snapshot{stack: "shop"}
		r.outcome = cluster.Outcome{Number: 4, State: cluster.RevisionFailed, Service: "worker", WentBack: true}
		r.outcome.Stayed, r.outcome.Working, r.outcome.Migrated = []string{"web"}, []string{"web"}, c.migrated

		got := r.advise(shoalapi.Stack{
			RollbackTarget: 3,
			Checkpoints:    []shoalapi.StackCheckpoint{{Revision: 3, Before: 4, IsChosen: true}},
			Services:       []shoalapi.StackService{{Name: "worker", IsDown: c.isDown}},
		}, nil)
		if strings.Join(strings.Fields(got), " ") != c.want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, got, c.want)
		}
	}
}
