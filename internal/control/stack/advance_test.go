package stack_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/tagcheck"
	"shoal.dev/shoal/internal/lib/verdict"
)

var goingBack = onFailure(swarm.UpdateFailureActionRollback)

func tried(s *swarm.ServiceSpec) {
	s.Labels[cluster.LabelCanary], s.Labels[cluster.LabelCanaryPromote] = "1", cluster.PromoteManually
}

func (r stackRig) wantTarget(name string, want uint32) {
	r.Helper()
	if got := r.service(name).Endpoint.Ports; len(got) != 1 || got[0].TargetPort != want {
		r.Fatalf("got the ports %v of %s, want the target %d", got, name, want)
	}
}

func TestStagesInOrder(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1), part("web", 1, serving(80)), part("api", 1), part("worker", 1), part("old", 1))
		out := r.submit(part("worker", 2), part("web", 2, migrating, dependingOn("db"), serving(81), tried),
			part("api", 2, migrating), part("db", 2))

		const order = "[{dependencies [s_db] waiting} {steps [s_api s_web] waiting} {canaries [s_web] waiting} " +
			"{services [s_api s_worker] waiting} {pruning [s_old] waiting}]"
		if got := fmt.Sprint(out.Stages); got != order {
			r.Errorf("got the stages %s, want %s", got, order)
		}

		r.end("s_api.pre-start.1", 0)
		r.want("s_api.1=1 s_db.1=2 s_old.1=1 s_web.1=1 s_web.pre-start.1=2 s_worker.1=1")
		r.wantHistory("1=superseded 2=migrating")

		r.end("s_web.pre-start.1", 0)
		r.want("s_api.1=1 s_db.1=2 s_old.1=1 s_web.1=1 s_web.2=2 s_worker.1=1")
		r.wantHistory("1=superseded 2=trial")
		r.wantTarget("s_web", 80)

		if err := r.control.PromoteService(r.Context(), "s_web"); err != nil {
			r.Fatal(err)
		}
		r.pass()
		r.want("s_api.1=2 s_db.1=2 s_web.1=2 s_worker.1=2")
		r.wantHistory("1=superseded 2=live")
		r.wantTarget("s_web", 81)

		r.rollBack("s_web")
		r.want("s_api.1=2 s_db.1=2 s_web.1=1 s_worker.1=2")
	})
}

func TestFailedStepReachesNothingElse(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, serving(80)), part("api", 1), part("worker", 1), part("old", 1))
		next := func() { r.submit(part("web", 2, migrating, serving(81)), part("api", 2, migrating), part("worker", 2)) }
		next()
		r.end("s_api.pre-start.1", 0)
		r.end("s_web.pre-start.1", 1)

		r.want("s_api.1=1 s_old.1=1 s_web.1=1 s_worker.1=1")
		r.wantTarget("s_web", 80)
		for _, s := range r.wantHistory("1=live 2=failed").Services {
			if s.Revision != 1 || s.Name != "s_web" && cluster.ImageOf(&r.service(s.Name).Spec) != "v:1" {
				r.Errorf("got %+v, want the spec of revision 1", s)
			}
		}

		next()
		r.end("s_web.pre-start.1", 0)
		r.end("s_api.pre-start.1", 0)
		r.want("s_api.1=2 s_web.1=2 s_worker.1=2")
		r.wantHistory("1=superseded 2=live")
	})
}

func TestPausedUpdateLeavesOldTasksTheirPort(t *testing.T) {
	withStacks(t, func(r stackRig) {
		slowly := func(s *swarm.ServiceSpec) {
			s.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Delay: time.Hour, Monitor: time.Hour}
			s.UpdateConfig.FailureAction = swarm.UpdateFailureActionPause
		}
		r.submit(part("web", 1, withReplicas(2), serving(80)))
		r.submit(part("web", 2, withReplicas(2), serving(81), slowly))
		r.end("s_web.1", 1)

		r.wantHistory("1=superseded 2=failed")
		r.wantTarget("s_web", 80)
		r.want("s_web.1=2 s_web.2=1")
	})
}

func TestRevisionGoesBackAsAWhole(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1, mounting("data")), part("cache", 1), part("web", 1))
		for version := 2; version <= 3; version++ { // the way back outlasts a revision that is superseded
			r.submit(part("db", 2, mounting("data")), part("cache", 2),
				part("web", version, migrating, goingBack, dependingOn("db,cache")))
		}
		r.end("s_web.pre-start.1", 0)
		r.want("s_cache.1=2 s_db.1=2 s_web.1=1 s_web.pre-start.1=3")

		r.end("s_web.pre-start.1", 1)
		r.passWithoutScans()
		r.want("s_cache.1=1 s_db.1=2 s_web.1=1")
		o := r.wantHistory("1=superseded 2=superseded 3=failed").Revisions[2]
		if !o.WentBack || !slices.Equal(o.Stayed, []string{"s_db"}) || o.Service != "s_web" {
			r.Errorf("got %+v, want that all but s_db went back for s_web", o)
		}
	})
}

func TestFailedCanariesHaveOneReason(t *testing.T) {
	for _, when := range []swarm.UpdateState{swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackCompleted} {
		t.Run(string(when), func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.submit(part("web", 1, tried))
				r.submit(part("web", 2, tried))

				r.Standings[r.service("s_web").Canary.StartedAt] = verdict.Standing{Failure: "they are slow"}
				r.Plan(service.Planner{})
				if when == swarm.UpdateStateRollbackCompleted {
					r.Settle()
				}
				if got := r.service("s_web").UpdateStatus.State; got != when {
					r.Fatalf("the update is %s, want %s", got, when)
				}

				r.lead()
				r.pass()

				const want = "service s_web: its update has failed\nrolled back: they are slow"
				if got := r.wantHistory("1=live 2=failed").Revisions[1].Reason; got != want {
					r.Errorf("got the reason %q, want %q", got, want)
				}
			})
		})
	}
}

func TestPrunedServiceGivesWayAndReturns(t *testing.T) {
	compatibleData := func(s *swarm.ServiceSpec) {
		mounting("data")(s)
		s.Labels[cluster.LabelCompatible] = "true"
	}
	for name, shared := range map[string]specOption{"volume": compatibleData, "port": serving(5432)} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.submit(part("db", 1, shared), part("web", 1))
				next := stackOf(part("pg", 2, shared), part("web", 2, migrating, dependingOn("pg")))
				if _, err := r.stacks.SubmitStack(r.Context(), "s", next); err != nil {
					r.Fatal(err)
				}
				if name == "volume" && r.service("s_pg") != nil {
					r.Error("s_pg was created while s_db still runs")
				}

				r.pass()
				r.want("s_pg.1=2 s_web.1=1 s_web.pre-start.1=2")
				r.end("s_web.pre-start.1", 1)
				r.want("s_db.1=1 s_web.1=1")
				r.wantHistory("1=live 2=failed")
			})
		})
	}
}

func TestAwaitedServiceFailsWithItsNode(t *testing.T) {
	withStacks(t, func(r stackRig) {
		release := func() {
			r.submit(part("web", 1, dependingOn("migrate:"+cluster.ServiceCompleted)), part("migrate", 1, runningOnce))
		}
		release()

		node := r.task("s_migrate").NodeID
		r.SetNodeState(node, swarm.NodeStateDown)
		r.pass()
		r.wantHistory("1=failed")

		r.SetNodeState(node, swarm.NodeStateReady)
		release()
		r.end("s_migrate", 0)
		r.wantHistory("1=live")
	})
}

func TestEarlierFailureOfAnAwaitedServiceFailsNoRetry(t *testing.T) {
	withStacks(t, func(r stackRig) {
		release := func(version int) {
			r.submit(part("web", version, dependingOn("migrate:"+cluster.ServiceCompleted)),
				part("migrate", version, runningOnce))
		}
		release(1)
		r.end("s_migrate", 0)

		release(2)
		r.end("s_migrate", 1)
		r.rollBack("s_migrate")
		r.end("s_migrate", 0)

		release(2)
		r.end("s_migrate", 0)
		r.want("s_web.1=2")
	})
}

func TestAwaitedServiceIsAStep(t *testing.T) {
	for name, reading := range map[string]specOption{"compose": withReplicas(1), "swarm": readAsSwarm} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				release := func(version int) {
					r.submit(part("web", version, reading, dependingOn("migrate:"+cluster.ServiceCompleted)),
						part("migrate", version, reading, runningOnce))
				}
				release(1)
				r.end("s_migrate", 0)

				release(2)
				r.end("s_migrate", 1) // after the monitor period
				before := map[string]string{"compose": "live", "swarm": "superseded"}[name]
				r.wantHistory("1=" + before + " 2=failed")
				release(2)
				r.want("s_migrate.1=2 s_web.1=1")

				r.end("s_migrate", 0)
				release(3)
				r.rollBack("s_migrate")
				r.end("s_migrate", 0) // the old migration's success releases nothing
				r.want("s_web.1=2")
				r.wantHistory("1=superseded 2=" + before + " 3=failed")

				release(4)
				r.rollBackStack()
				r.want("s_web.1=2")
				r.wantHistory("1=superseded 2=superseded 3=failed 4=superseded 5=live")
			})
		})
	}
}

func TestNoStepBesideAnEarlierOne(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1), part("api", 1))
		r.submit(part("web", 2, migrating), part("api", 1))
		r.submit(part("web", 1), part("api", 3, migrating))
		r.want("s_api.1=1 s_web.1=1 s_web.pre-start.1=2")

		r.end("s_web.pre-start.1", 0)
		r.want("s_api.1=1 s_api.pre-start.1=3 s_web.1=1")
		r.rollBackStack()
		r.want("s_api.1=1 s_web.1=1")
		r.wantHistory("1=superseded 2=superseded 3=superseded 4=live")
	})
}

func TestRepeatedDeployKeepsItsStep(t *testing.T) {
	withStacks(t, func(r stackRig) {
		database := func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "db:1" }
		for range 2 {
			r.submit(part("web", 1, migrating, serving(80)), part("worker", 1), part("db", 1, database, mounting("data")),
				part("mailer", 1, database))
			r.want("s_db.1=db:1 s_web.pre-start.1=1")
		}

		r.end("s_web.pre-start.1", 0)
		r.want("s_db.1=db:1 s_mailer.1=db:1 s_web.1=1 s_worker.1=1")
		r.wantStatus("s_web", "") // no task was replaced for its port
		r.reportAs("s_db", swarm.TaskStateRunning, func(t *cluster.Task) { t.Rechecked = t.Recheck })
		r.wantHistory("1=live")
	})
}

func TestChangeByHandEndsARollout(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1), part("worker", 1))
		r.submit(part("web", 2, migrating), part("worker", 2))
		r.deploy("s_web", 7, func(s *swarm.ServiceSpec) { s.Labels = part("web", 7).Spec.Labels })
		r.end("s_web.pre-start.1", 0)

		r.want("s_web.1=7 s_worker.1=1")
		if web := r.wantHistory("1=superseded 2=superseded").Services[0]; web.Revision != 0 {
			r.Errorf("got %+v, want a service of no revision", web)
		}
	})
}

func TestRotationReachesEveryKeptSpec(t *testing.T) {
	withStacks(t, func(r stackRig) {
		for version, value := range []string{"one", "two"} {
			s := stackOf(part("web", version, migrating, readingKey), part("worker", version, readingKey))
			s.Secrets = keyOfStack(value)
			r.submitAll(s)
			if version == 0 {
				r.end("s_web.pre-start.1", 0)
			}
		}

		rotated, err := r.control.RotateSecret(r.Context(), "s_key", []byte("three"))
		if err != nil {
			r.Fatal(err)
		}
		wantRotated := func(tasks string) {
			r.want(tasks)
			for _, task := range r.Running() {
				if got := task.Spec.ContainerSpec.Secrets[0].SecretID; got != rotated.ID {
					r.Errorf("%s of %s has the secret %s, want %s", task.Name(), tasks, got, rotated.ID)
				}
			}
		}

		r.end("s_web.pre-start.1", 0)
		wantRotated("s_web.1=1 s_worker.1=1")
		r.wantHistory("1=superseded 2=live")
		r.rollBackStack()
		wantRotated("s_web.1=0 s_worker.1=0")
	})
}

func TestFollowedTagIsARevision(t *testing.T) {
	withStacks(t, func(r stackRig) {
		following := func(s *swarm.ServiceSpec) { s.Labels[cluster.LabelImageCheck] = "1h" }
		push := func(digit string) (image string) {
			found := tagcheck.Finding{Service: r.service("s_a"), Digest: "sha256:" + strings.Repeat(digit, 64)}
			if err := r.stacks.FollowTags(r.Context(), []tagcheck.Finding{found}); err != nil {
				r.Fatal(err)
			}
			r.pass()
			return "1@" + found.Digest
		}

		r.submit(part("a", 1, following, readAsSwarm), part("web", 1, following, readAsSwarm, migrating))
		r.end("s_web.pre-start.1", 0)

		r.want("s_a.1=1 s_web.1=1 s_web.pre-start.1=" + push("2"))
		r.end("s_web.pre-start.1", 1)
		push("2")
		r.want("s_a.1=1 s_web.1=1")
		r.wantHistory("1=live 2=failed")

		mended := push("3")
		r.end("s_web.pre-start.1", 0)
		r.want("s_a.1=" + mended + " s_web.1=" + mended)
		r.wantHistory("1=superseded 2=failed 3=live")
	})
}

func TestNewFollowerTakesTheImageOfTheOthers(t *testing.T) {
	withStacks(t, func(r stackRig) {
		pin := func(digit string) string { return "@sha256:" + strings.Repeat(digit, 64) }
		following := func(digit string) specOption {
			return func(s *swarm.ServiceSpec) {
				s.Labels[cluster.LabelImageCheck] = "1h"
				s.TaskTemplate.ContainerSpec.Image += pin(digit)
			}
		}

		r.submit(part("a", 1, following("1")))
		added := part("b", 1, labeled(cluster.LabelImageCheck, "1h"))
		added.KeepsTag = true
		r.submit(part("a", 1, following("1")), added)
		r.want("s_a.1=1" + pin("1") + " s_b.1=1" + pin("1"))
	})
}

func TestRollbackWaitsForAPrunedWriter(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1, mounting("data")))
		if _, err := r.stacks.SubmitStack(r.Context(), "s", stackOf(part("pg", 2, mounting("data")))); err != nil {
			r.Fatal(err)
		}
		if _, err := r.stacks.RollBackStack(r.Context(), "s", shoalapi.Rollback{}); err != nil {
			r.Fatal(err)
		}
		if r.service("s_db") != nil {
			r.Error("s_db was created again while its old task still runs")
		}

		r.pass()
		r.want("s_db.1=1")
		r.wantHistory("1=superseded 2=superseded 3=live")
	})
}

func TestRotationRunsNoMigration(t *testing.T) {
	withStacks(t, func(r stackRig) {
		s := stackOf(part("migrate", 1, runningOnce, readingKey),
			part("web", 1, dependingOn("migrate:"+cluster.ServiceCompleted)))
		s.Secrets = keyOfStack("one")
		r.submitAll(s)

		anna := roles.WithPerson(r.Context(), roles.Person{Name: "anna", Grants: []cluster.Grant{"operator:s"}})
		for _, value := range []string{"during", "after"} {
			if _, err := r.control.RotateSecret(anna, "s_key", []byte(value)); err != nil {
				r.Fatal(err)
			}

			r.pass()
			if value == "during" {
				r.end("s_migrate", 0)
			}
		}

		r.wantHistory("1=live")
		if tasks := r.Tasks(r.service("s_migrate").ID); len(tasks) != 1 {
			r.Errorf("got %d tasks of the migration, want one", len(tasks))
		}
	})
}

func TestHoldOutlastsItsMigration(t *testing.T) {
	for name, takeAway := range map[string]func(stackRig){
		"removed": func(r stackRig) { _ = r.control.RemoveService(r.Context(), "s_migrate") }, // or it still runs below
		"rolled back, and run again": func(r stackRig) {
			r.rollBack("s_migrate")
			r.deploy("s_migrate", 1, runningOnce, withVariable("A=1"))
			r.end("s_migrate", 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				release := func(version int) {
					r.submit(part("web", version, readAsSwarm, dependingOn("migrate:"+cluster.ServiceCompleted)),
						part("migrate", version, readAsSwarm, runningOnce))
				}
				release(1)
				r.end("s_migrate", 0)
				release(2)

				takeAway(r)
				r.pass()
				r.want("s_web.1=1")
			})
		})
	}
}
