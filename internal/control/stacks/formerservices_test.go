package stacks_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

var onLoopback = labeled(cluster.LabelPublishAddress, "127.0.0.1")

func (r stackRig) turnProtectionOn() {
	r.Helper()
	if err := r.stacks.ProtectStack(r.Context(), "s", shoalapi.Protection{IsProtected: true}); err != nil {
		r.Fatal(err)
	}
}

func TestAnOperatorCannotLiftABindAddressInTwoSteps(t *testing.T) {
	for name, takeAway := range map[string]func(stackRig){
		"down":                 func(r stackRig) { r.takeDown(r.asOperator()) },
		"a deploy without it":  func(r stackRig) { r.submitAs(r.asOperator(), part("db", 1)) },
		"a pruned service":     func(r stackRig) { r.submitAs(r.asOperator(), part("web", 1)) },
		"an update without it": func(r stackRig) { r.updateByHand("s_db", publishingPorts()) },
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				closed, open := part("db", 1, serving(80), onLoopback), part("db", 1, serving(80))
				r.submit(closed)
				takeAway(r)
				r.wantRefusal(r.asOperator(), stackOf(open), "on more addresses")

				single := part("pg", 1, serving(80)).Spec
				_, err := r.stacks.CreateService(r.asOperator(), single, control.UpdateOptions{})
				if !strings.Contains(fmt.Sprint(err), "on more addresses") {
					r.Errorf("creating a single service: got %v, want a refusal", err)
				}

				r.submitAs(r.asOperator(), closed)
				r.takeDown(r.asOperator())
				out := r.submit(open)
				if !strings.Contains(fmt.Sprint(warningsOf(out.Findings)), "could reach s_db on port 8080") {
					r.Errorf("got the warnings %q for an admin, want the port", warningsOf(out.Findings))
				}

				// What an admin has opened, an operator may deploy again.
				r.takeDown(r.asOperator())
				if out := r.submitAs(r.asOperator(), open); len(lossesOf(out.Findings)) > 0 {
					r.Errorf("got the losses %+v, want none", lossesOf(out.Findings))
				}
			})
		})
	}
}

func TestAStackOfDockersClientRemembersItsBindAddresses(t *testing.T) {
	withStacks(t, func(r stackRig) {
		create := func(options ...specOption) error {
			spec := part("db", 1, options...).Spec
			return errorOf(r.stacks.CreateService(r.asOperator(), spec, control.UpdateOptions{}))
		}

		if err := create(serving(80), onLoopback); err != nil {
			r.Fatal(err)
		}
		r.takeDown(r.asOperator())
		if err := create(serving(80)); !strings.Contains(fmt.Sprint(err), "on more addresses") {
			r.Errorf("got %v, want a refusal", err)
		}
		if err := create(serving(80), onLoopback); err != nil {
			r.Errorf("got %v for the same service", err)
		}
	})
}

func TestARenameWithoutPruneKeepsItsChecks(t *testing.T) {
	withStacks(t, func(r stackRig) {
		db := part("db", 1, serving(80), onLoopback)
		r.submit(db)
		r.turnProtectionOn()

		pg := part("pg", 1, publishingPorts([2]uint32{8081, 80}))
		pg.Spec.TaskTemplate.ContainerSpec.Image = cluster.ImageOf(&db.Spec)
		renamed := shoalapi.Submission{Services: []shoalapi.SubmittedService{pg}}
		r.wantRefusal(r.asOperator(), renamed, "on more addresses")
		r.wantRefusal(r.Context(), renamed, "could reach s_pg on port 8081")

		// The files have both, and the user deploys only one.
		renamed.Keep = []string{"s_db"}
		r.submitAll(renamed)
	})
}

func TestALoopbackAnswerFollowsARenameWithoutPrune(t *testing.T) {
	withPublicNodes(t, func(r stackRig) {
		r.answerLoopback()
		renamed := stackOf(part("pg", 1, publishingPorts([2]uint32{15432, 5432})))
		renamed.Prune = false
		r.submitAll(renamed)
		r.wantLabel("s_pg", cluster.LabelPublishAddress, "127.0.0.1")
		r.wantKept("15432 5432")
	})
}

func TestProtectionRefusesWhatOpensAgain(t *testing.T) {
	private := labeled(cluster.LabelPublishFrom, "private")
	onHost := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: cluster.HostNetwork}}
	}

	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, serving(80), private))
		r.turnProtectionOn()
		r.wantRefusal(r.Context(), stackOf(part("web", 1, onHost)), "on the host's network")

		r.submit(part("web", 1))
		r.wantRefusal(r.Context(), stackOf(part("web", 1, serving(80))), "could reach s_web on port 8080")

		r.submit(part("web", 1, serving(80), private))
		r.updateByHand("s_web", publishingPorts())
		r.wantRefusal(r.Context(), stackOf(part("web", 1, serving(80), private)), "closed by hand would open again")
	})
}

func TestAnEgressListOutlastsDown(t *testing.T) {
	withStacks(t, func(r stackRig) {
		closed := part("web", 1, labeled(cluster.LabelEgress, "none"))
		r.submit(closed, part("job", 1))
		r.takeDown(r.Context())
		if out := r.submit(closed, part("job", 1)); len(lossesOf(out.Findings)) > 0 {
			r.Errorf("got the losses %+v for the same file, want none", lossesOf(out.Findings))
		}

		r.takeDown(r.Context())
		if out := r.submit(part("web", 1), part("job", 1)); len(lossesOf(out.Findings)) != 1 {
			r.Errorf("got the losses %+v, want that of the egress list", lossesOf(out.Findings))
		}
	})
}

func TestAnEgressListOutlastsAPrune(t *testing.T) {
	for name, takeAway := range map[string]func(stackRig){
		"a prune":    func(stackRig) {},
		"down first": func(r stackRig) { r.takeDown(r.Context()) },
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				closed := part("job", 1, labeled(cluster.LabelEgress, "none"))
				open, web := part("job", 1), part("web", 1)
				r.submit(closed, web)
				takeAway(r)
				r.submit(web)
				r.submit(part("web", 2), part("other", 1))
				r.turnProtectionOn()
				r.wantRefusal(r.Context(), stackOf(open, web), "keep the label shoal.egress")

				r.submit(closed, web)
				opened := stackOf(open, web)
				opened.Allow = []string{shoalapi.AllowRestrictions}
				r.submitAll(opened)

				// What was opened on purpose may go and return.
				r.submit(web)
				r.submit(open, web)
			})
		})
	}
}

func TestPreviewsStayClosedWhileProductionIsDown(t *testing.T) {
	w := newPreviewSwarm(t)
	w.putService("shop_web", label(cluster.LabelEgress, "none"))
	w.want(w.Control.RemoveService(w.root, "shop_web"), "")

	sub := stackOf(shoalapi.SubmittedService{Spec: w.specWith("shop--a_web", scaledTo(1))})
	w.want(errorOf(w.SubmitStack(w.holding("previewer:shop"), "shop--a", sub)), "")
	if s, _ := w.Replica().ServiceByName("shop--a_web"); s.Spec.Labels[cluster.LabelEgress] != "none" {
		t.Errorf("got the labels %v, want no outbound access", s.Spec.Labels)
	}
}

func TestOnlyTheLastRemovedStacksAreRemembered(t *testing.T) {
	withStacks(t, func(r stackRig) {
		former := []cluster.FormerService{{Name: "gone_db", IsExpected: true}}
		for i := range 1000 {
			r.write(store.Create(&cluster.Stack{ID: fmt.Sprint("gone", i), Former: former}))
		}

		r.submit(part("db", 1, serving(80), onLoopback))
		r.takeDown(r.Context())

		count := 0
		for range store.List[*cluster.Stack](r.Store.Snapshot()) {
			count++
		}
		if own := control.FormerServices(r.Store.Snapshot(), "s"); count != 1000 || len(own) != 1 {
			r.Errorf("got %d records and the former services %+v, want 1000 with the last stack", count, own)
		}
	})
}

// Docker's client creates a stack's services one by one, so a look at all of them would cost their square.
func TestCreatingAServiceWithoutEndpointsCostsTheSameInALargeStack(t *testing.T) {
	w, count := newEdgeSwarm(t), 0
	create := func() {
		count++
		w.want(w.takeStep(fmt.Sprint("shop_worker", count)), "")
	}

	small := testing.AllocsPerRun(10, create)
	for count < 500 {
		create()
	}
	if large := testing.AllocsPerRun(10, create); large > 2*small {
		t.Errorf("%.0f allocations among 500 services, and %.0f among 10", large, small)
	}
}
