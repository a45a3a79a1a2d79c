package stack_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

var onPostgresPort = publishingPorts([2]uint32{5432, 5432})

// takeDown makes the requests of `stack rm`.
func (r stackRig) takeDown(ctx context.Context) {
	r.Helper()
	for _, s := range r.Store.Snapshot().StackServices("s") {
		if err := r.stacks.RemoveService(ctx, s.ID); err != nil {
			r.Fatal(err)
		}
	}
	for _, config := range r.Store.Snapshot().Revisions("s") {
		if err := r.control.RemoveConfig(ctx, config.ID); err != nil {
			r.Fatal(err)
		}
	}
	r.pass()
}

func (r stackRig) submitAs(ctx context.Context, parts ...shoalapi.SubmittedService) *shoalapi.Submitted {
	r.Helper()
	out, err := r.stacks.SubmitStack(ctx, "s", stackOf(parts...))
	if err != nil {
		r.Fatal(err)
	}
	r.pass()
	return out
}

func (r stackRig) wantKept(want string) {
	r.Helper()
	all, err := r.stacks.KeptRestrictions(r.Context(), "")

	var names []string
	for _, kept := range all {
		names = append(names, kept.Name)
	}
	if got := strings.Join(names, " "); got != want || err != nil {
		r.Errorf("got the kept restrictions %q and the error %v, want %q", got, err, want)
	}
}

func (r stackRig) wantLabel(service, key, want string) {
	r.Helper()
	if got := r.service(service).Spec.Labels[key]; got != want {
		r.Errorf("got %s=%q on %s, want %q", key, got, service, want)
	}
}

func TestEveryRestrictionByHandOutlastsItsStack(t *testing.T) {
	site := func(s *swarm.ServiceSpec) { s.Labels["traefik.http.routers.r.rule"] = "Host(`shop.test`)" }
	for _, x := range restrictions {
		for _, name := range []string{"web", "renamed"} {
			isKeptByItsLock := strings.HasPrefix(x.name, cluster.LabelPublishAddress)
			if x.policy != nil || isKeptByItsLock || (x.scope == ofTasks && name != "web") {
				continue
			}

			t.Run(x.name+" for "+name, func(t *testing.T) {
				withStacks(t, func(r stackRig) {
					r.write(store.Create(&cluster.Edge{Enabled: true}))
					exposed := serving(80)
					if x.scope == ofRoute {
						exposed = site
					}

					r.submit(part("web", 1, exposed))
					r.updateByHand("s_web", x.apply)
					for range 2 {
						r.takeDown(r.Context())
						out := r.submit(part(name, 1, exposed))
						if spec := &r.service("s_" + name).Spec; !x.holds(spec) {
							r.Fatalf("got the labels %v and the ports %v", spec.Labels, cluster.PortsOf(spec))
						}
						if !strings.Contains(fmt.Sprint(warningsOf(out.Findings)), "keeps what was closed by hand") {
							r.Errorf("got the warnings %q, want one about the restriction", warningsOf(out.Findings))
						}
						r.wantKept("")
					}

					opened := unlocking(stackOf(part(name, 1, exposed)), "8080/tcp", "shop.test", "s_web")
					if out := r.submitAll(opened); len(out.ChangesByHand) == 0 {
						r.Error("the next deploy does not name the change by hand that it undoes")
					}
					r.takeDown(r.Context())
					if left, exists := store.Get[*cluster.Stack](r.Store.Snapshot(), "s"); exists && left.KeepsRestrictions() {
						r.Errorf("got the record %+v, want no restrictions", left)
					}
				})
			})
		}
	}
}

func TestAChangedFileDoesNotOpenWhatWasClosedByHand(t *testing.T) {
	listed := labeled(cluster.LabelPublishFrom, "private")
	moved := publishingPorts([2]uint32{8081, 80})
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, serving(80)))
		r.updateByHand("s_web", listed)
		r.takeDown(r.asOperator())
		r.wantKept("web/ports")

		r.submitAs(r.asOperator(), part("web", 2, serving(80)))
		r.wantLabel("s_web", cluster.LabelPublishFrom, "private")
		r.wantRefusal(r.asOperator(), stackOf(part("web", 2, serving(80))), "--unlock 8080/tcp")
		r.takeDown(r.asOperator())

		const advice = "shoal stack restrictions --end web/ports s"
		r.wantRefusal(r.Context(), stackOf(part("web", 1, moved)), advice)
		r.wantRefusal(r.asOperator(), stackOf(part("front", 1, serving(81))), advice)

		// A file that has the restriction needs no reminder.
		r.submitAs(r.asOperator(), part("front", 1, serving(81), listed))
		r.takeDown(r.asOperator())
		r.wantKept("")
	})
}

func TestAPortThatWasOpenedByHandDoesNotReturn(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, serving(80)))
		r.updateByHand("s_web", publishingPorts([2]uint32{9090, 90}))
		r.takeDown(r.Context())
		r.wantRefusal(r.Context(), stackOf(part("web", 1, serving(80))), "would open what was closed by hand")

		if err := r.stacks.EndKeptRestriction(r.Context(), "s", "web/ports"); err != nil {
			r.Fatal(err)
		}
		if left, exists := store.Get[*cluster.Stack](r.Store.Snapshot(), "s"); exists {
			r.Errorf("got the record %+v, want none", left)
		}
		r.submit(part("web", 1, serving(80)))
		r.wantTarget("s_web", 80)
	})
}

func TestARestrictionWaitsThroughAFailedDeploy(t *testing.T) {
	withStacks(t, func(r stackRig) {
		release := func(version int) {
			r.submit(part("migrate", version, runningOnce),
				part("web", version, serving(80), dependingOn("migrate:"+cluster.ServiceCompleted)))
		}

		r.submit(part("web", 1, serving(80)))
		r.updateByHand("s_web", labeled(cluster.LabelPublishFrom, "private"))
		r.takeDown(r.Context())
		release(2)
		r.end("s_migrate", 1)
		release(3)
		r.end("s_migrate", 0)
		r.wantLabel("s_web", cluster.LabelPublishFrom, "private")
	})
}

func TestKeptRestrictionsAreBounded(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, serving(80)), part("worker", 1))
		r.updateByHand("s_web", labeled(cluster.LabelPublishFrom, "private"))
		for i := range 1000 {
			r.write(store.Create(&cluster.Maintenance{ID: fmt.Sprint("gone", i), IsOn: true}))
		}

		const want = "restrictions of 1000 stacks"
		if err := r.stacks.RemoveService(r.Context(), "s_web"); !strings.Contains(fmt.Sprint(err), want) {
			r.Errorf("got %v, want %q", err, want)
		}
		if err := r.stacks.RemoveService(r.Context(), "s_worker"); err != nil {
			r.Errorf("got %v for a service without restrictions", err)
		}
		if own, _ := r.stacks.KeptRestrictions(r.asOperator(), ""); len(own) > 0 {
			r.Errorf("an operator gets %d restrictions of other stacks", len(own))
		}
	})
}
