package stack_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// restoreFully runs a restore until the stack has started, and returns its plan.
func (r stackRig) restoreFully(request shoalapi.StackRestore) *shoalapi.StackRestorePlan {
	r.Helper()
	plan := r.goBack(r.Context(), request)
	r.answerForAll()
	r.answerForAll()
	return plan
}

func (r stackRig) rotateKey(value string) *shoalapi.Rotation {
	r.Helper()
	rotation, err := r.control.RotateSecret(r.Context(), "s_key", []byte(value))
	if err != nil {
		r.Fatal(err)
	}
	r.pass()
	return rotation
}

func (r stackRig) wantKeyOfDatabase(want string) {
	r.Helper()
	id := r.task("s_db").Spec.ContainerSpec.Secrets[0].SecretID
	if got := string(plantest.Get[*cluster.SecretData](r.Swarm, id).Data); got != want {
		r.Errorf("the database has the key %q, want %q", got, want)
	}
}

func TestRestoreBringsBackWhatRanWithTheData(t *testing.T) {
	withStacks(t, func(r stackRig) {
		first := cafe(1, readingKey)
		first.Secrets = keyOfStack("one")
		r.releaseCafe(first, 0)
		r.rotateKey("two")
		r.editByHand("s_db", func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "v:7" })

		r.releaseCafe(cafe(2, readingKey), 0)
		r.rotateKey("three")
		r.rotateKey("four")
		r.passAfter(time.Hour) // unused versions are deleted

		plan := r.restoreFully(shoalapi.StackRestore{})
		r.wantMention(plan.Notes, "which come back too: s_db (image)")
		r.wantMention(plan.Notes, "Services that change: s_db (image), s_web (image)")
		r.want("s_db.1=7 s_web.1=1")
		r.wantKeyOfDatabase("two")

		// The hotfix is still one, so that the next command names it.
		r.wantMention(r.wantHistory("1=superseded 2=superseded 3=live").ChangesByHand, "s_db setting image")

		if rotation := r.rotateKey("four"); !rotation.Updated {
			r.Errorf("got the rotation %+v, want the database updated", rotation)
		}
		r.wantKeyOfDatabase("four")
	})
}

func TestRestoreMakesAGeneratedSecretCurrentAgain(t *testing.T) {
	withStacks(t, func(r stackRig) {
		release := func(version int) {
			s := cafe(version, readingKey)
			s.GeneratedSecrets = keyOfStack("")
			r.releaseCafe(s, 0)
		}
		release(1)
		r.rotateKey("known to the data")
		release(2)
		r.rotateKey("later")

		r.restoreFully(shoalapi.StackRestore{})
		release(3)
		r.wantKeyOfDatabase("known to the data")
	})
}

func TestStatesGoWithTheirCheckpoints(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		if states := plantest.Get[*cluster.Stack](r.Swarm, "s").States; len(states) != 1 {
			r.Fatalf("got the states %+v, want one", states)
		}

		plantest.Change(r.Swarm, r.volumeNamed("s_data").ID, func(v *cluster.Volume) { v.Checkpoints = nil })
		r.pass()
		if states := plantest.Get[*cluster.Stack](r.Swarm, "s").States; len(states) != 0 {
			r.Errorf("got the states %+v, want none", states)
		}
	})
}

func TestCheckpointOfAnEarlierVersionSaysWhatItLacks(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		plantest.Change(r.Swarm, r.volumeNamed("s_data").ID, func(v *cluster.Volume) { v.Checkpoints[0].State = "" })
		r.wantMention(r.restoreFully(shoalapi.StackRestore{}).Notes, "no record of changes by hand")
		r.want("s_db.1=1 s_web.1=1")
	})
}

func TestGoingBackSkipsARevisionThatNeverServed(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.releaseCafe(cafe(1), 0)
		r.Stalls = func(t *cluster.Task) bool { return t.ServiceName == "s_web" && !t.IsSide() }
		r.releaseCafe(cafe(2), 0)
		r.releaseCafe(cafe(3), 1)
		r.Stalls = nil

		plan := r.restoreFully(shoalapi.StackRestore{})
		r.wantMention(plan.Notes, "from before revision 2 failed")
		r.wantMention(plan.Notes, "--before 3")
		r.want("s_db.1=1 s_web.1=1")

		if later := r.goBack(r.Context(), shoalapi.StackRestore{Before: 3, OnlyPlans: true}); !later.At.After(plan.At) {
			r.Errorf("--before 3 goes back to %s, want a time after %s", later.At, plan.At)
		}
	})
}

func TestGoingBackDoesNotSkipAReleaseWithoutACheckpoint(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		third := cafe(3)
		third.Allow = []string{shoalapi.AllowNoCheckpoint}
		r.submitAll(third)
		r.answerFor("s_data", "no room")
		r.endMigration(0)

		_, err := r.stacks.RestoreStack(r.Context(), "s", shoalapi.StackRestore{})
		r.wantMention(err, "stack s has no checkpoint from before revision 3")
		r.wantMention(err, "no room")
		r.wantMention(err, r.findEntry("data of revision 1").Name)
		r.restoreFully(shoalapi.StackRestore{To: 1})
		r.want("s_db.1=1 s_web.1=1")
	})
}

// plainCafe is a cafe without labels on its volume.
func plainCafe(version int, dbOptions ...specOption) shoalapi.Submission {
	db := part("db", 1, append(dbOptions, writingTo("s_data", ""))...)
	return stackOf(db, part("web", version, migrating, dependingOn("db")))
}

func TestDefaultCheckpointLastsADay(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.releaseCafe(plainCafe(1), 0)
		r.answerForAll()
		r.releaseCafe(plainCafe(2), 0)
		r.wantCheckpoints("1=superseded 2=live", "1 before 2")

		// Scripts from before the default had to make this choice.
		if plan := r.goBack(r.Context(), shoalapi.StackRestore{Keep: []string{"s_data"}, OnlyPlans: true}); plan.Volumes != nil {
			r.Errorf("got the volumes %+v, want none", plan.Volumes)
		}

		r.passAfter(cluster.DefaultCheckpointKeep)
		r.wantCheckpoints("1=superseded 2=live", "")
	})
}

func TestDefaultCheckpointBlocksNothing(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.releaseCafe(plainCafe(1, writingTo("s_rows", "1h")), 0)
		r.answerForAll()
		r.submitAll(plainCafe(2, writingTo("s_rows", "1h")))
		r.answerFor("s_data", "it would copy 2GB")
		r.answerFor("s_rows", "")
		r.endMigration(0)

		stack := r.wantHistory("1=superseded 2=live")
		r.wantMention(stack.Revisions[1].NoCheckpoint, "it would copy 2GB")
		if len(stack.Checkpoints) != 1 || len(stack.Checkpoints[0].Volumes) != 1 || stack.Revisions[1].Warnings != nil {
			r.Errorf("got %+v and the warnings %q, want a checkpoint of s_rows, and no warning",
				stack.Checkpoints, stack.Revisions[1].Warnings)
		}
	})
}

func TestSettingOfZeroTurnsDefaultCheckpointsOff(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.releaseCafe(plainCafe(1), 0)
		r.answerForAll()

		off := cluster.VolumeRequest{Volume: "s_data", Settings: map[string]string{cluster.LabelCheckpoint: "0"}}
		if err := r.control.UpdateVolume(r.Context(), off); err != nil {
			r.Fatal(err)
		}
		if out := r.submitAll(plainCafe(2)); out.Checkpointed != nil {
			r.Errorf("got checkpoints of %q, want none", out.Checkpointed)
		}
	})
}

func TestEvictionIsAnnouncedAndSparesTheOldest(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.releaseCafe(plainCafe(1), 0)
		r.answerForAll()

		var announced []int
		for version := 2; version <= 11; version++ {
			announced = append(announced, r.submitAll(plainCafe(version)).EvictedCheckpoints...)
			r.answerForAll()
			r.endMigration(0)
		}

		var kept []int
		for _, c := range r.volumeNamed("s_data").Checkpoints {
			kept = append(kept, c.Revision)
		}
		if got, want := fmt.Sprint(announced, kept), "[2 3] [1 4 5 6 7 8 9 10]"; got != want {
			r.Errorf("got %s announced and kept, want %s", got, want)
		}
	})
}

func (r stackRig) fillDisks() {
	for n := range store.List[*cluster.Node](r.Store.Snapshot()) {
		plantest.Change(r.Swarm, n.ID, func(n *cluster.Node) { n.DiskFull = 93 })
	}
	r.pass()
}

func TestFullNodeTakesItsStoppedTasksBack(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		r.fillDisks()
		r.restoreFully(shoalapi.StackRestore{})
		r.want("s_db.1=1 s_web.1=1")
	})

	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1))
		for _, count := range []uint64{0, 1} {
			r.editByHand("s_web", func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &count })
			r.fillDisks()
		}
		r.want("s_web.1=1")
	})
}

func TestRestoreStopsNothingThatCannotStart(t *testing.T) {
	pause := func(r stackRig) {
		plantest.Change(r.Swarm, r.volumeNamed("s_data").Home, func(n *cluster.Node) {
			n.Spec.Availability = swarm.NodeAvailabilityPause
		})
	}

	afterBadRelease(t, func(r stackRig) {
		pause(r)
		_, err := r.stacks.RestoreStack(r.Context(), "s", shoalapi.StackRestore{})
		r.wantMention(err, "s_db would stop and not start again")
	})

	// The same may happen while the data is fetched.
	afterBadRelease(t, func(r stackRig) {
		r.goBack(r.Context(), shoalapi.StackRestore{})
		pause(r)
		r.answerForAll()
		r.wantMention(r.wantHistory("1=superseded 2=live 3=failed").Revisions[2].Reason, "would stop and not start")
		r.want("s_db.1=1 s_web.1=2")
	})
}

func TestRestoreRunsNoJobThatTheDataHasSeen(t *testing.T) {
	withStacks(t, func(r stackRig) {
		for version := 1; version <= 2; version++ {
			r.submit(part("db", 1, writingTo("s_data", "1h")), part("job", version, asJob), part("seed", version, runningOnce))
			r.answerForAll()
			r.end("s_job", 0)
			r.end("s_seed", 0)
		}

		plan := r.restoreFully(shoalapi.StackRestore{})
		r.want("s_db.1=1")
		if notes := fmt.Sprint(plan.Notes); strings.Contains(notes, "run again") {
			r.Errorf("got the notes %s, want no job to run", notes)
		}
	})
}

func TestAServiceThatWasStoppedAtTheCheckpointRunsAfterARestore(t *testing.T) {
	withStacks(t, func(r stackRig) {
		db := part("db", 1, writingTo("s_data", "1h"))
		r.submit(db, part("web", 1), part("mailer", 1))
		r.editByHand("s_mailer", withReplicas(0))

		r.submit(part("db", 2, writingTo("s_data", "1h")), part("web", 2), part("mailer", 2))
		r.answerForAll()
		r.want("s_db.1=2 s_mailer.1=2 s_web.1=2")

		r.restoreFully(shoalapi.StackRestore{})
		r.want("s_db.1=1 s_mailer.1=1 s_web.1=1")
	})
}

func TestUndoPutsTheReplacedDataAndCodeBack(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		_, err := r.stacks.RestoreStack(r.Context(), "s", shoalapi.StackRestore{Undo: true})
		r.wantMention(err, "nothing to undo")

		r.restoreFully(shoalapi.StackRestore{})
		r.restoreFully(shoalapi.StackRestore{Undo: true})
		r.want("s_db.1=1 s_web.1=2")
		if move := r.volumeNamed("s_data").LastMove; move.Source != cluster.SourceAside || move.AsideEpoch != 1 {
			r.Errorf("got the move %+v, want one from the data of epoch 1", move)
		}
	})
}

func TestUndoSaysThatAMovedVolumeReturns(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		r.restoreFully(shoalapi.StackRestore{})
		from := r.volumeNamed("s_data").Home
		to := map[string]string{"a": "b", "b": "a"}[from]
		plantest.Change(r.Swarm, r.volumeNamed("s_data").ID, func(v *cluster.Volume) {
			v.Home, v.Reports[to] = to, cluster.VolumeReport{Epoch: v.Epoch}
		})
		for _, t := range r.Tasks(r.service("s_db").ID) {
			plantest.Change(r.Swarm, t.ID, func(t *cluster.Task) { t.NodeID = to })
		}

		plan := r.goBack(r.Context(), shoalapi.StackRestore{Undo: true, OnlyPlans: true})
		if notes := strings.Join(plan.Notes, " "); !strings.Contains(notes, "moves from host-"+to+" back") {
			r.Errorf("got the notes %q, want the move", notes)
		}
	})
}
