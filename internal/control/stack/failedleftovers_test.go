package stack_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// awaitLive answers what a rollout asks of the nodes, and checks that its revision goes live.
func (r stackRig) awaitLive() {
	r.Helper()
	r.answerForAll()
	for task := range store.List[*cluster.Task](r.Store.Snapshot()) {
		plantest.Change(r.Swarm, task.ID, func(t *cluster.Task) { t.Rechecked = t.Recheck })
	}
	r.pass()

	if all := r.inspect(r.Context()).Revisions; !all[len(all)-1].WasLive {
		r.Fatalf("got %+v, want a live revision", all[len(all)-1])
	}
}

func TestImageOfAFailedRevisionStaysKnownAfterChangesOfVariables(t *testing.T) {
	parts := func(file string, variable string) []shoalapi.SubmittedService {
		namingImage := func(s *swarm.ServiceSpec) { s.Labels["com.docker.stack.image"] = file }
		return []shoalapi.SubmittedService{
			part("db", 1, mounting("data"), withImage(file), namingImage), part("web", 1, withVariable(variable)),
		}
	}

	withStacks(t, func(r stackRig) {
		r.submit(parts("v:1", "V=1")...)
		r.submit(parts("v:2", "V=1")[0], part("web", 2, migrating, dependingOn("db")))
		r.end("s_web.pre-start.1", 1)
		r.passWithoutScans()
		r.wantHistory("1=superseded 2=failed")
		r.want("s_db.1=2 s_web.1=1")

		for _, variable := range []string{"V=2", "V=3"} {
			out := r.changeVariable(parts("v:1", variable)...)
			r.wantMention(warningsOf(out.Findings), "s_db keeps the code of a failed revision")
			r.wantChanges(out.ChangesByHand, "")
			r.awaitLive()
			r.wantPending("")
		}

		// A client finds the file's image unchanged, and so passes on the image of the service.
		unchanged := parts("v:1", "V=4")
		withImage("v:2")(&unchanged[0].Spec)
		unchanged[0].HasLiveImage = true
		r.wantMention(warningsOf(r.submit(unchanged...).Findings), "s_db keeps the code of a failed revision")
		r.want("s_db.1=2 s_web.1=1")
		r.wantPending("")

		r.wantMention(warningsOf(r.submit(parts("v:1", "V=4")...).Findings), "s_db returns to its earlier code")
	})
}

func TestServiceThatAFailedRevisionHasPrunedIsNoChangeByHand(t *testing.T) {
	withStacks(t, func(r stackRig) {
		db := part("db", 1, mounting("data"))
		r.submit(db, part("web", 1))
		r.submit(part("pg", 2, mounting("data")), part("web", 2, migrating, dependingOn("pg")))
		r.end("s_web.pre-start.1", 1)
		r.passWithoutScans()
		r.wantHistory("1=superseded 2=failed")
		r.wantPending("")

		for _, variable := range []string{"V=2", "V=3"} {
			r.wantChanges(r.changeVariable(db, part("web", 1, withVariable(variable))).ChangesByHand, "")
			r.awaitLive()
			r.want("s_pg.1=2 s_web.1=1")
			r.wantPending("")
		}
	})
}

func TestImageOfAFailedRevisionStaysKnownAfterARestore(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.releaseCafe(cafe(1), 0)
		r.releaseCafe(cafe(2, withImage("v:2")), 1)
		r.want("s_db.1=2 s_web.1=1")
		r.releaseCafe(cafe(3, withImage("v:3")), 0)

		// The second undo returns to the data of the first restore.
		for i, request := range []shoalapi.StackRestore{{}, {Undo: true}, {Undo: true}} {
			plan := r.restoreFully(request)
			r.wantChanges(plan.ChangesByHand, "")
			r.wantPending("")
			if i != 1 {
				r.wantMention(plan.Notes, "It comes back in s_db, and may fail again")
				r.want("s_db.1=2 s_web.1=1")
			}
		}

		r.wantMention(warningsOf(r.submitAll(cafe(1)).Findings), "s_db returns to its earlier code")
	})
}
