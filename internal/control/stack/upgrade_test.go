package stack_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/stack"
)

// beginUpgrade makes the swarm one whose managers have just got this release.
func (r stackRig) beginUpgrade() {
	plantest.Change(r.Swarm, cluster.SingletonID, func(s *cluster.Swarm) { s.Level = cluster.PreviousLevel })
}

// asIn07 gives a service the labels that version 0.7.0 has given it.
func asIn07(s *swarm.ServiceSpec) {
	s.Labels["shoal.corrections"], s.Labels["shoal.behavior"] = "0.4", "0.5"
}

func TestStacksWaitForAnOldManager(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, asIn07))
		r.submit(part("web", 2, asIn07))
		r.beginUpgrade()
		plantest.Change(r.Swarm, "node1id", func(n *cluster.Node) { n.Level = cluster.PreviousLevel })

		before := r.Store.Index()
		_, deployErr := r.stacks.SubmitStack(r.Context(), "s", stackOf(part("web", 3)))
		_, rollbackErr := r.stacks.RollBackStack(r.Context(), "s", shoalapi.Rollback{})
		for _, err := range []error{deployErr, rollbackErr} {
			if want := "still run the earlier version: node1"; err == nil || !strings.Contains(err.Error(), want) {
				r.Errorf("got %v, want %q", err, want)
			}
		}
		if r.Store.Index() != before {
			r.Error("a refused change has written records")
		}
	})
}

func TestTheFirstDeployFinishesTheUpgradeAndChangesNothingElse(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, asIn07))
		task := r.Tasks(r.service("s_web").ID)[0]
		r.beginUpgrade()

		forked, err := r.control.Fork(r.Context())
		if err != nil {
			r.Fatal(err)
		}
		_, err = stack.New(forked).SubmitStack(r.Context(), "s", stackOf(part("web", 1)))
		if err != nil || r.Store.Snapshot().UpgradeIsFinished() {
			r.Fatalf("a dry run got the error %v, or has finished the upgrade", err)
		}

		if out := r.submit(part("web", 1)); !out.IsUnchanged || !r.Store.Snapshot().UpgradeIsFinished() {
			r.Errorf("got %+v, want no change, and a finished upgrade", out)
		}
		if got := r.Tasks(task.ServiceID); len(got) != 1 || got[0].ID != task.ID {
			r.Errorf("got the tasks %v, want only %s", got, task.ID)
		}
	})
}

func TestThePlanOfARestoreLeavesTheUpgradeUnfinished(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.releaseCafe(cafe(1), 0)
		r.releaseCafe(cafe(2), 0)
		r.beginUpgrade()

		before := r.Store.Index()
		r.goBack(r.Context(), shoalapi.StackRestore{To: 1, OnlyPlans: true})
		if r.Store.Index() != before {
			r.Error("a plan has written records")
		}
	})
}

func TestAnEarlierStackKeepsItsVolumeAndPasswordUntilAPersonAllowsOthers(t *testing.T) {
	const password = "DB_PASSWORD=a\r"
	for kind, next := range map[string]shoalapi.SubmittedService{
		shoalapi.AllowData:    part("db", 1, mounting("other"), withVariable(password)),
		shoalapi.AllowSecrets: part("db", 1, mounting("data"), withVariable("DB_PASSWORD=a")),
	} {
		withStacks(t, func(r stackRig) {
			old := part("db", 1, mounting("data"), withVariable(password))
			r.submit(old)
			r.beginUpgrade()

			isRefused := func() bool {
				deploy := stackOf(next)
				deploy.OnlyWarns = true // as `stack deploy` asks
				_, err := r.stacks.SubmitStack(r.Context(), "s", deploy)
				return err != nil && strings.Contains(err.Error(), "--allow "+kind)
			}
			if !isRefused() || r.Store.Snapshot().UpgradeIsFinished() {
				r.Fatalf("%s: the first deploy was not refused, or has finished the upgrade", kind)
			}

			allowed := stackOf(next)
			allowed.Allow = []string{kind}
			r.submitAll(allowed)
			if cluster.HasEarlierRules(r.service("s_db").Spec.Labels) {
				r.Errorf("%s: the service has kept its mark", kind)
			}

			r.rollBackStack()
			if !isRefused() {
				r.Errorf("%s: the deploy after a rollback was not refused", kind)
			}
		})
	}
}

func TestAnEarlierStackGetsANewServiceOnlyWithAWholeDeploy(t *testing.T) {
	withStacks(t, func(r stackRig) {
		db, tool := part("db", 1, mounting("data")), part("tool", 1)
		r.submit(db)
		r.beginUpgrade()

		alone := stackOf(tool)
		alone.Prune = false
		_, err := r.stacks.SubmitStack(r.Context(), "s", alone)
		if want := "deploy the whole stack first"; err == nil || !strings.Contains(err.Error(), want) {
			r.Errorf("got %v, want %q", err, want)
		}

		r.submit(db)
		r.submitAll(alone)
	})
}
