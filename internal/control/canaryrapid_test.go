package control_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/lib/verdict"
)

// Whatever happens in whatever order, the replicas have the latest promoted version, and the canaries the one on trial.
func TestOnlyCanariesHaveAVersionOnTrial(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		r := newReleases(t)
		promoted, tried, latest := 1, 0, 1 // tried is 0 without a trial
		replicas, canaries := 2, 1
		deploy := func(version int) {
			withCanaries := withLabel(cluster.LabelCanary, fmt.Sprint(canaries))
			r.deploy("web", version, withReplicas(uint64(replicas)), withCanaries)
		}
		deploy(1)

		for range rapid.IntRange(1, 8).Draw(rt, "events") {
			task := rapid.SampledFrom(r.Running()).Draw(rt, "task")
			switch event := rapid.IntRange(0, 8).Draw(rt, "event"); {
			case event == 0:
				replicas = rapid.IntRange(1, 3).Draw(rt, "replicas")
				deploy(max(promoted, tried))
			case event == 1:
				r.exit(task.Name(), 1)
				if task.IsCanary() {
					tried = 0
				}
			case event == 2:
				r.changeNodeOf(task.Name(), drain)
				plantest.Change(r.Swarm, task.NodeID, func(n *cluster.Node) {
					n.Spec.Availability = swarm.NodeAvailabilityActive
				})
			case event == 3, tried == 0:
				latest++
				tried, canaries = latest, rapid.IntRange(1, 2).Draw(rt, "canaries")
				deploy(tried)
			case event == 4:
				r.promote()
				promoted, tried = tried, 0
			case event == 5:
				r.judge(verdict.Standing{Watched: time.Hour})
				promoted, tried = tried, 0
			case event == 6:
				r.judge(verdict.Standing{Failure: "worse"})
				tried = 0
			case event == 7:
				r.rollBack("web")
				tried = 0
			default:
				deploy(promoted)
				tried = 0
			}

			got, want := map[string]int{}, map[string]int{fmt.Sprint("v:", promoted, " false"): replicas}
			if tried > 0 {
				want[fmt.Sprint("v:", tried, " true")] = canaries
			}
			for _, task := range r.Running() {
				got[fmt.Sprint(task.Spec.ContainerSpec.Image, " ", task.IsCanary())]++
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				rt.Fatalf("got the tasks %v, want %v", got, want)
			}
		}
	})
}
