package stack_test

import (
	"context"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
)

// afterBadRelease runs a test on a cafe whose second revision is live.
func afterBadRelease(t *testing.T, test func(stackRig), dbOptions ...specOption) {
	withStacks(t, func(r stackRig) {
		for version := 1; version <= 2; version++ {
			s := cafe(version, dbOptions...)
			s.Secrets = keyOfStack("one")
			r.releaseCafe(s, 0)
		}
		test(r)
	})
}

func (r stackRig) goBack(ctx context.Context, request shoalapi.StackRestore) *shoalapi.StackRestorePlan {
	r.Helper()
	plan, err := r.stacks.RestoreStack(ctx, "s", request)
	if err != nil {
		r.Fatal(err)
	}

	r.pass()
	return plan
}

func (r stackRig) wantEpochs(want uint64) {
	r.Helper()
	for v := range store.List[*cluster.Volume](r.Store.Snapshot()) {
		if v.Epoch != want {
			r.Fatalf("volume %s has the epoch %d, want %d", v.Name, v.Epoch, want)
		}
	}
}

func TestRestoreFetchesStopsSwapsAndStarts(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		anna := roles.WithPerson(r.Context(), roles.Person{Name: "anna", Grants: []cluster.Grant{"operator:s"}})
		before := r.Store.Index()
		plan := r.goBack(anna, shoalapi.StackRestore{OnlyPlans: true})
		hasVolumes := len(plan.Volumes) == 2 && plan.Volumes[0].KeptAs == "s_data@1"
		if r.Store.Index() != before || plan.Revision != 1 || !hasVolumes {
			r.Fatalf("got the plan %+v after %d writes, want revision 1 with two volumes", plan, r.Store.Index()-before)
		}
		r.wantMention(plan.Notes, "different moments")

		r.goBack(anna, shoalapi.StackRestore{Point: plan.Point, PlannedOn: &plan.PlannedOn})
		r.answerFor("s_data", "")
		r.want("s_db.1=1 s_web.1=2")
		r.wantEpochs(1)

		r.answerFor("s_log", "")
		r.wantEpochs(2)
		r.answerFor("s_data", "")
		r.want("")
		r.wantRefusal(r.Context(), cafe(3), "is stopped while its data is restored")
		if again := r.goBack(anna, shoalapi.StackRestore{}); !again.IsUnderWay || again.Number != 3 {
			r.Errorf("the repeated request got %+v, want revision 3 under way", again)
		}

		// An unchanged service must be up again too.
		r.Stalls = func(t *cluster.Task) bool { return t.ServiceName == "s_db" }
		r.answerFor("s_log", "")
		r.wantHistory("1=superseded 2=superseded 3=rolling")

		r.Stalls = nil
		r.pass()
		r.want("s_db.1=1 s_web.1=1")
		r.wantCheckpoints("1=superseded 2=superseded 3=live", "1 before 2")
		if r.service("s_web").PreviousSpec != nil {
			r.Error("s_web could return to the code of revision 2")
		}
	}, writingTo("s_log", "1h"))
}

// A dry run shows the differences of its copy. Without the moves, it could end with "Nothing would change".
func TestDryRunOfARestoreHasItsMoves(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		fork, err := r.control.Fork(r.Context())
		if err != nil {
			r.Fatal(err)
		}
		if _, err := stack.New(fork).RestoreStack(r.Context(), "s", shoalapi.StackRestore{}); err != nil {
			r.Fatal(err)
		}

		copied, err := fork.SwarmVolumes(r.Context(), "s_data")
		if err != nil || len(copied) != 1 || copied[0].Moving == nil {
			r.Errorf("the copy has %+v (%v), want a volume with a move", copied, err)
		}
		if move := r.volumeNamed("s_data").Moving; move != nil {
			r.Errorf("the real volume has the move %+v, want none", move)
		}
	})
}

func TestRestoreIsRefusedBeforeAnythingStops(t *testing.T) {
	type request = shoalapi.StackRestore
	keep := []string{"s_log"}
	for want, test := range map[string]struct {
		request request
		grant   cluster.Grant
		prepare func(stackRig)
	}{
		"--keep-volume s_log":       {},
		"cannot both":               {request: request{Keep: keep, Empty: keep}},
		`"s_data" needs no choice`:  {request: request{Keep: []string{"s_data"}}},
		": data of revision 1":      {request: request{To: 2}},
		"has another restore point": {request: request{Point: "old"}},
		"has made revision 2":       {request: request{PlannedOn: new(1)}},
		"anna":                      {request: request{Keep: keep}, grant: "viewer"},
		"operator":                  {request: request{Keep: keep}, grant: "operator:other"},
		"--allow data": {request: request{Keep: keep}, prepare: func(r stackRig) {
			plantest.Change(r.Swarm, "s", func(s *cluster.Stack) { s.IsProtected = true })
		}},
		"which is down": {request: request{Keep: keep}, prepare: func(r stackRig) {
			r.SetNodeState(r.volumeNamed("s_data").Home, swarm.NodeStateDown)
		}},
		"a service outside the stack mounts it": {request: request{Keep: keep}, prepare: func(r stackRig) {
			r.deploy("other", 1, mounting("s_data"), func(s *swarm.ServiceSpec) {
				atHome := "node.id==" + r.volumeNamed("s_data").Home
				s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{atHome}}
			})
		}},
	} {
		t.Run(want, func(t *testing.T) {
			afterBadRelease(t, func(r stackRig) {
				ctx := r.Context()
				if test.grant != "" {
					ctx = roles.WithPerson(ctx, roles.Person{Name: "anna", Grants: []cluster.Grant{test.grant}})
				}
				if test.prepare != nil {
					test.prepare(r)
				}

				before := r.Store.Index()
				_, err := r.stacks.RestoreStack(ctx, "s", test.request)
				r.wantMention(err, want)
				if r.Store.Index() != before {
					r.Error("the refused restore has written something")
				}
			}, writingTo("s_log", "0"))
		})
	}
}

func TestAnOperatorReplacesNoDataOfAnAdminOnlyService(t *testing.T) {
	for name, test := range map[string]struct {
		checkpoint string
		request    shoalapi.StackRestore
		isRefused  bool
	}{
		"emptying":  {"0", shoalapi.StackRestore{Empty: []string{"s_vault"}}, true},
		"restoring": {"1h", shoalapi.StackRestore{}, true},
		"keeping":   {"0", shoalapi.StackRestore{Keep: []string{"s_vault"}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				vault := part("vault", 1, writingTo("s_vault", test.checkpoint))
				vault.Spec.TaskTemplate.ContainerSpec.CapabilityAdd = []string{"CAP_SYS_ADMIN"}
				for version := 1; version <= 2; version++ {
					s := cafe(version)
					s.Services = append(s.Services, vault)
					r.releaseCafe(s, 0)
				}

				test.request.OnlyPlans = true
				_, err := r.stacks.RestoreStack(r.asOperator(), "s", test.request)
				if test.isRefused {
					r.wantMention(err, "volume s_vault needs an admin, since service s_vault mounts it")
				} else if err != nil {
					r.Errorf("got %v, want the operator's restore of the other volume", err)
				}

				test.request.OnlyPlans = false
				before := r.Store.Index()
				_, err = r.stacks.RestoreStack(r.asOperator(), "s", test.request)
				if test.isRefused && (err == nil || r.Store.Index() != before) {
					r.Errorf("got %v, want a refusal that writes nothing", err)
				}
				r.goBack(r.asAdmin(), test.request)
			})
		})
	}
}

func TestRestoreThatFailsBeforeTheSwapChangesNothing(t *testing.T) {
	for want, fail := range map[string]func(stackRig){
		"no room": func(r stackRig) { r.answerFor("s_log", "no room") },
		"canceled": func(r stackRig) {
			if err := r.control.CancelVolumeMove(r.Context(), cluster.VolumeRequest{Volume: "s_log"}); err != nil {
				r.Fatal(err)
			}
		},
		"was revoked": func(r stackRig) { r.write(store.Delete(plantest.Get[*cluster.Account](r.Swarm, "anna"))) },
	} {
		t.Run(want, func(t *testing.T) {
			afterBadRelease(t, func(r stackRig) {
				anna := roles.Person{Name: "anna", Via: "password", Grants: []cluster.Grant{"operator:s"}}
				end := r.Store.Now().Add(time.Hour)
				r.write(store.Create(&cluster.Account{ID: "anna", Grants: anna.Grants}))
				r.write(store.Create(&cluster.Session{ID: "1", Name: "anna", Accounts: []string{"anna"}, EndsAt: end}))

				db := r.task("s_db").ID
				r.goBack(roles.WithPerson(r.Context(), anna), shoalapi.StackRestore{})
				r.answerFor("s_data", "")
				fail(r)
				r.pass()

				r.wantMention(r.wantHistory("1=superseded 2=live 3=failed").Revisions[2].Reason, want)
				r.want("s_db.1=1 s_web.1=2")
				r.wantEpochs(1)
				if r.task("s_db").ID != db || r.volumeNamed("s_data").Moving != nil {
					r.Error("the database has restarted, or its volume is still being restored")
				}

				r.goBack(r.Context(), shoalapi.StackRestore{})
				r.answerForAll()
				r.answerForAll()
				r.want("s_db.1=1 s_web.1=1")
			}, writingTo("s_log", "1h"))
		})
	}
}

// A deploy of the same code would take over the restore's revision, which would then go live without its data.
func TestDeployDoesNotCancelARestore(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		r.goBack(r.Context(), shoalapi.StackRestore{})
		r.wantRefusal(r.Context(), cafe(1), "is being restored")
		r.wantRefusal(r.Context(), cafe(3), "shoal volume move --cancel s_data")

		if err := r.control.CancelVolumeMove(r.Context(), cluster.VolumeRequest{Volume: "s_data"}); err != nil {
			r.Fatal(err)
		}
		r.pass()
		r.releaseCafe(cafe(3), 0)
		r.want("s_db.1=1 s_web.1=3")
	})
}

func TestForgettingALostVolumeEndsItsRestore(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		r.goBack(r.Context(), shoalapi.StackRestore{})
		r.answerForAll()
		r.SetNodeState(r.volumeNamed("s_data").Home, swarm.NodeStateDown)
		r.pass()
		r.want("")

		if err := r.control.ForgetVolume(r.Context(), cluster.VolumeRequest{Volume: "s_data"}); err != nil {
			r.Fatal(err)
		}
		r.pass()
		r.wantMention(r.wantHistory("1=superseded 2=superseded 3=failed").Revisions[2].Reason, "was given up")
	})
}

func TestRestoreBringsBackARotatedSecret(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		secretOfDatabase := func() string { return r.task("s_db").Spec.ContainerSpec.Secrets[0].SecretID }
		old := secretOfDatabase()
		if _, err := r.control.RotateSecret(r.Context(), "s_key", []byte("two")); err != nil {
			r.Fatal(err)
		}
		r.pass()

		r.wantMention(lossesOf(r.goBack(r.Context(), shoalapi.StackRestore{OnlyPlans: true}).Findings),
			"secret s_key has changed")
		r.goBack(r.Context(), shoalapi.StackRestore{})
		r.answerForAll()
		r.answerForAll()
		if got := secretOfDatabase(); got != old {
			r.Errorf("the database has the secret %s, want %s", got, old)
		}
	}, readingKey)
}

func TestRestoreOfADumpPausesItsHook(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		plantest.Change(r.Swarm, r.volumeNamed("s_data").ID, func(v *cluster.Volume) {
			v.Settings.Backup.Before = "dump"
		})
		plan := r.goBack(r.Context(), shoalapi.StackRestore{Empty: []string{"s_files"}})
		r.wantMention(plan.NextSteps, "/s_data in: 'shoal exec -it s_db.1 sh'")
		r.answerForAll()

		dump, files := r.volumeNamed("s_data"), r.volumeNamed("s_files")
		if !dump.HoldsDump || files.HoldsDump || files.LastMove.Source != cluster.SourceEmpty {
			r.Errorf("got %+v and %+v, want a dump that is held, and an empty volume", dump, files)
		}
	}, writingTo("s_files", ""))
}

func TestRestoreInterruptsAMigration(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.releaseCafe(cafe(1), 0)
		r.submitAll(cafe(2))
		r.answerForAll()
		r.task("s_web.pre")

		r.goBack(r.Context(), shoalapi.StackRestore{})
		r.answerForAll()
		r.want("")
		r.answerForAll()
		r.want("s_db.1=1 s_web.1=1")
		r.wantHistory("1=superseded 2=superseded 3=live")
	})
}

// Every kind of service stops. What has finished does not run again, and all else starts whatever its restart policy.
func TestRestoreRestartsOnlyWhatWasRunning(t *testing.T) {
	withStacks(t, func(r stackRig) {
		global := func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} }
		release := func(version int) {
			r.submit(part("db", 1, writingTo("s_data", "1h"), runningOnce), part("agent", 1, global),
				part("job", 1, asJob), part("seed", 1, runningOnce), part("migrate", version, runningOnce),
				part("web", version, dependingOn("migrate:"+cluster.ServiceCompleted)))
			r.answerForAll()
			r.end("s_migrate", 0)
		}
		release(1)
		r.end("s_job", 0)
		r.end("s_seed", 0)
		release(2)

		r.goBack(r.Context(), shoalapi.StackRestore{})
		r.answerForAll()
		r.want("")
		r.answerForAll()
		r.want("s_agent.a=1 s_agent.b=1 s_db.1=1 s_web.1=1")
		r.wantHistory("1=superseded 2=superseded 3=live")
	})
}
