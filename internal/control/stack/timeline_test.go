package stack_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/roles"
)

func (r stackRig) readTimeline(ctx context.Context) []shoalapi.TimelineEntry {
	r.Helper()
	stack, err := r.stacks.Stack(ctx, "s", false)
	if err != nil {
		r.Fatal(err)
	}
	return stack.Timeline
}

// findEntry returns the newest entry of the timeline with this summary.
func (r stackRig) findEntry(summary string) shoalapi.TimelineEntry {
	r.Helper()
	timeline := r.readTimeline(r.Context())
	for _, e := range slices.Backward(timeline) {
		if e.Summary == summary {
			return e
		}
	}

	r.Fatalf("got the timeline %+v, want an entry with %q", timeline, summary)
	return shoalapi.TimelineEntry{}
}

// wantTimeline takes a line for each entry, the oldest first.
func (r stackRig) wantTimeline(want ...string) {
	r.Helper()
	var got []string
	for _, e := range r.readTimeline(r.Context()) {
		label := string(e.Kind)
		switch e.Kind {
		case shoalapi.TimelineRevision:
			label = fmt.Sprint(e.Revision)
		case shoalapi.TimelineSetAside:
			label = e.Name
		}
		got = append(got, strings.TrimSuffix(label+": "+e.Summary, ": "))
	}

	if !slices.Equal(got, want) {
		r.Errorf("got the timeline\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func (r stackRig) editOutcome(number int, edit func(*cluster.Outcome)) {
	plantest.Change(r.Swarm, "s", func(s *cluster.Stack) {
		edit(&s.Outcomes[slices.IndexFunc(s.Outcomes, func(o cluster.Outcome) bool { return o.Number == number })])
	})
}

// failCafe deploys a version whose migration fails, with or without a trace in the data.
func (r stackRig) failCafe(version int, leavesDataAlone bool) {
	r.Helper()
	r.releaseCafe(cafe(version), 1)
	r.editOutcome(version, func(o *cluster.Outcome) { o.LeftDataAlone = leavesDataAlone })
}

func (r stackRig) wantNoStepBack(want string) {
	r.Helper()
	_, err := r.stacks.RestoreStack(r.Context(), "s", shoalapi.StackRestore{})
	r.wantMention(err, want)
}

func TestEachRollbackWithDataGoesOneStepFurther(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		r.failCafe(3, true)
		r.failCafe(4, false)
		r.failCafe(5, false)
		r.releaseCafe(cafe(6), 0)
		checkpoints := r.volumeNamed("s_data").Checkpoints // from before the revisions 2 to 6

		wantStep := func(want cluster.Checkpoint, note string) {
			r.Helper()
			plan := r.restoreFully(shoalapi.StackRestore{})
			r.wantMention(plan.Notes, note)
			if plan.Point != want.ID {
				r.Fatalf("got the plan %+v, want the checkpoint from before revision %d", plan, want.Before)
			}
		}

		wantStep(checkpoints[4], "This undoes revision 6.")
		wantStep(checkpoints[2], "This undoes revisions 4 and 5. The stack has gone back before.")
		r.want("s_db.1=1 s_web.1=2")

		// One step forward, after which the same step leads back again.
		r.wantMention(r.restoreFully(shoalapi.StackRestore{Undo: true}).Notes, "This brings back revisions 4 and 5.")
		wantStep(checkpoints[2], "This undoes revisions 4 and 5.")

		wantStep(checkpoints[0], "This undoes revisions 2 and 3.")
		r.want("s_db.1=1 s_web.1=1")
		r.wantNoStepBack("no checkpoint from before revision 1")

		// The data of the hotfix is four restores away.
		r.restoreFully(shoalapi.StackRestore{Name: "s_data@1"})
		r.want("s_db.1=1 s_web.1=6")
	})
}

func TestGoingBackSkipsNoStep(t *testing.T) {
	for want, change := range map[string]func(stackRig){
		"revision 3 of stack s failed, but left the volumes alone": func(r stackRig) { r.failCafe(3, true) },
		"no checkpoint from before revision 3.\nA deploy takes one only": func(r stackRig) {
			r.submit(append(cafe(2).Services[:1], part("web", 2, migrating, dependingOn("db"), withReplicas(2)))...)
		},
		"no checkpoint from before revision 3.\nIt is a rollback to 1": func(r stackRig) {
			if _, err := r.stacks.RollBackStack(r.Context(), "s", shoalapi.Rollback{}); err != nil {
				r.Fatal(err)
			}
			r.pass()
		},
	} {
		afterBadRelease(t, func(r stackRig) {
			change(r)
			r.wantNoStepBack(want)
			r.wantNoStepBack(r.findEntry("data of revision 1").Name + ": data of revision 1")
		})
	}
}

func TestARestoreThatReplacedNothingIsNoStep(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		first := r.goBack(r.Context(), shoalapi.StackRestore{})
		r.answerFor("s_data", "no room")
		r.wantHistory("1=superseded 2=live 3=failed")

		if again := r.restoreFully(shoalapi.StackRestore{}); again.Point != first.Point {
			r.Errorf("got the point %s, want %s again", again.Point, first.Point)
		}
	})
}

func TestARepeatedUndoOnlyWatches(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		r.restoreFully(shoalapi.StackRestore{})
		r.goBack(r.Context(), shoalapi.StackRestore{Undo: true})
		r.answerForAll()
		r.wantEpochs(3)

		if again := r.goBack(r.Context(), shoalapi.StackRestore{Undo: true}); !again.IsUnderWay {
			r.Errorf("got the plan %+v, want the restore that is under way", again)
		}
	})
}

func TestTimelineHasAllVersionsOfTheData(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		r.editByHand("s_db", func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "v:7" })
		r.restoreFully(shoalapi.StackRestore{Name: r.findEntry("data of revision 1").Name})
		r.passAfter(time.Minute)
		plantest.Change(r.Swarm, r.volumeNamed("s_data").ID, func(v *cluster.Volume) {
			v.DeletedCheckpoints = append(v.DeletedCheckpoints, v.Checkpoints[0].AsDeleted("the disk was full"))
			v.Checkpoints = nil
			v.Settings.Backup.Place, v.FormerBackup.Place, v.FormerBackup.Saved.At = "vault", "vault", r.Store.Now()
		})

		r.wantTimeline(
			"1",
			"deleted checkpoint: gone for s_data",
			"checkpoint: data of revision 1", // of s_log
			"2",
			"s_data@1: data of revision 2, set aside by a restore",
			"3: rollback to 1 with data",
			"backup: newest backup in vault",
		)

		// A viewer gets the same list, without the node's own words.
		viewer := roles.WithPerson(r.Context(), roles.Person{Name: "vera", Grants: []cluster.Grant{"viewer"}})
		if seen := r.readTimeline(viewer); len(seen) != 7 || seen[1].Reason != "" || seen[4].Name != "s_data@1" {
			r.Errorf("a viewer got %+v, want seven entries and no reason", seen)
		}

		// Any volume's name chooses all that was set aside with it, and the hotfix comes back too.
		if plan := r.restoreFully(shoalapi.StackRestore{Name: "s_log@1"}); len(plan.Volumes) != 2 {
			r.Errorf("got the volumes %+v, want both", plan.Volumes)
		}
		r.want("s_db.1=7 s_web.1=2")
	}, writingTo("s_log", "1h"))
}

// migrateFrom06 gives the records the form of version 0.6.0, and migrates them.
func (r stackRig) migrateFrom06() {
	v := r.volumeNamed("s_data")
	last := v.Former[len(v.Former)-1]
	plantest.Change(r.Swarm, "s", func(s *cluster.Stack) {
		for i := range s.Outcomes {
			s.Outcomes[i].Restore = cluster.RestoreOutcome{}
		}
		s.Replaced = &cluster.ReplacedData{
			Revision:   last.SetAside.Revision,
			RevisionID: last.SetAside.RevisionID,
			State:      last.SetAside.State,
			Volumes:    []cluster.ReplacedVolume{{ID: v.ID, Node: last.Node, Epoch: last.Epoch}},
		}
	})
	plantest.Change(r.Swarm, v.ID, func(v *cluster.Volume) {
		for i := range v.Former {
			v.Former[i].SetAside = cluster.SetAsideData{}
		}
	})

	r.beginUpgrade()
	if err := migrate.Open(r.Context(), r.Store); err != nil {
		r.Fatal(err)
	}
}

func TestDataThatAnEarlierVersionSetAsideComesBack(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		r.releaseCafe(cafe(3), 0)
		r.releaseCafe(cafe(4), 0)
		r.restoreFully(shoalapi.StackRestore{})
		r.restoreFully(shoalapi.StackRestore{})
		r.migrateFrom06()

		r.findEntry("data of revision 5, set aside by a restore")
		r.wantMention(r.goBack(r.Context(), shoalapi.StackRestore{OnlyPlans: true}).Notes, "This undoes revision 2.")

		unknown := r.findEntry("data of an unknown revision, set aside")
		r.wantMention(r.restoreFully(shoalapi.StackRestore{Name: unknown.Name}).Notes, "no record of the code")
		r.want("s_db.1=1 s_web.1=2")
		if move := r.volumeNamed("s_data").LastMove; move.AsideEpoch != 1 {
			r.Errorf("got the move %+v, want one from the data of epoch 1", move)
		}

		r.restoreFully(shoalapi.StackRestore{Name: "s_data@2"})
		r.want("s_db.1=1 s_web.1=3")
	})
}

func TestWhatAnEarlierVersionReplacedOutlastsTheNextRestore(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		r.failCafe(3, false)
		r.restoreFully(shoalapi.StackRestore{To: 1})
		r.migrateFrom06()
		plantest.Change(r.Swarm, cluster.SingletonID, func(s *cluster.Swarm) {
			s.Level = cluster.Level
		})

		r.restoreFully(shoalapi.StackRestore{To: 1})
		r.wantTimeline(
			"1",
			"checkpoint: data of revision 1",
			"2",
			"checkpoint: data of revision 2",
			"3",
			"s_data@1: data of revision 2, set aside by a restore",
			"4: rollback to 1 with data",
			"s_data@2: data of revision 4, set aside by a restore",
			"5: rollback to 1 with data",
		)
	})
}

func TestSetAsideDataKeepsItsRevision(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		r.restoreFully(shoalapi.StackRestore{})
		r.restoreFully(shoalapi.StackRestore{To: 1})
		for version := 5; version <= 5+cluster.MaxRevisions; version++ {
			r.releaseCafe(cafe(version), 0)
		}

		r.restoreFully(shoalapi.StackRestore{Name: "s_data@1"})
		r.want("s_db.1=1 s_web.1=2")
	})
}

func TestUndoTakesWhatAnAutomaticRollbackHasSetAside(t *testing.T) {
	withStallingTasks(t, "a log", func(r stackRig) {
		crash := unvisitedCrash{logsSource: "s_logs", logsName: "s_logs", oldListens: true}
		crash.writes.Volumes = []string{"s_logs"}
		crash.writes.IsFinal, crash.writes.IsUnvisited = true, true
		crash.release(r)
		r.wantTimeline("1", "checkpoint: data of revision 1", "2",
			"s_logs@1: data of revision 2, set aside by an automatic rollback")

		plan := r.goBack(r.Context(), shoalapi.StackRestore{Undo: true, OnlyPlans: true})
		r.wantMention(plan.Notes, "Revision 2 has failed")
		if plan.Name != "s_logs@1" || plan.Revision != 2 || !slices.Equal(plan.Uncovered, []string{"s_uploads"}) {
			r.Errorf("got the plan %+v, want s_logs@1 with revision 2, and a choice for s_uploads", plan)
		}
	})
}
