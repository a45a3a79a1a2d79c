package stack_test

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

var onLoopback = labeled(cluster.LabelPublishAddress, "127.0.0.1")

func unlocking(s shoalapi.Submission, addresses ...string) shoalapi.Submission {
	for _, address := range addresses {
		s.Allow = append(s.Allow, shoalapi.UnlockPrefix+address)
	}
	return s
}

func (r stackRig) turnProtectionOn() {
	r.Helper()
	if err := r.stacks.ProtectStack(r.Context(), "s", shoalapi.Protection{IsProtected: true}); err != nil {
		r.Fatal(err)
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

// publishingPorts takes pairs of a published port and its target.
func publishingPorts(pairs ...[2]uint32) specOption {
	return func(s *swarm.ServiceSpec) {
		s.EndpointSpec = &swarm.EndpointSpec{}
		for _, pair := range pairs {
			port := swarm.PortConfig{PublishedPort: pair[0], TargetPort: pair[1]}
			s.EndpointSpec.Ports = append(s.EndpointSpec.Ports, port)
		}
	}
}

func withPublicNodes(t *testing.T, test func(stackRig)) {
	withStacks(t, func(r stackRig) {
		for stored := range store.List[*cluster.Node](r.Store.Snapshot()) {
			n := cluster.ShallowCopy(stored)
			n.Addrs = []netip.Addr{netip.MustParseAddr("203.0.113.7")}
			r.write(store.PutBoth(n))
		}
		test(r)
	})
}

func (r stackRig) wantBindAddresses(want string) {
	r.Helper()
	exposure := cluster.ExposureOf(&r.service("s_db").Spec)
	if got := fmt.Sprint(exposure.Labels(cluster.PartBindAddresses)); got != want {
		r.Errorf("got the labels %s, want %s", got, want)
	}
}

func TestANewDatabasePortIsOnlyForLoopback(t *testing.T) {
	inSwarmMode := func(s *swarm.ServiceSpec) { s.Labels = map[string]string{cluster.LabelStack: "s"} }
	for name, tt := range map[string]struct {
		option           specOption
		isBound, isNoted bool
	}{
		"open":           {labeled("a", "b"), true, false},
		"no database":    {serving(80), false, false},
		"meant to be":    {labeled(cluster.LabelPublishFrom, "any"), false, false},
		"listed":         {labeled(cluster.LabelPublishFrom+".5432", "private"), false, false},
		"public address": {labeled(cluster.LabelPublishAddress, "203.0.113.7"), false, true},
		"mode swarm":     {inSwarmMode, false, true},
		"no number":      {publishingPorts([2]uint32{0, 5432}), true, false},
	} {
		t.Run(name, func(t *testing.T) {
			withPublicNodes(t, func(r stackRig) {
				out := r.submit(part("db", 1, onPostgresPort, tt.option))
				isBound := r.service("s_db").Spec.Labels[cluster.LabelPublishAddress] == "127.0.0.1"
				if isBound != tt.isBound {
					r.Errorf("got the labels %v, want loopback: %t", r.service("s_db").Spec.Labels, tt.isBound)
				}

				for _, texts := range [][]string{warningsOf(out.Findings), r.wantHistory("1=live").Reminders} {
					if strings.Contains(fmt.Sprint(texts), "PostgreSQL's port 5432 to anyone") != tt.isNoted {
						r.Errorf("got %q, want the port in it: %t", texts, tt.isNoted)
					}
				}

				again := r.submit(part("db", 1, onPostgresPort, tt.option))
				if !again.IsUnchanged || len(lossesOf(again.Findings))+len(again.ChangesByHand) > 0 {
					r.Errorf("got %+v for the same file, want no change", again)
				}
			})
		})
	}
}

func TestADatabasePortThatNoLabelCanBindIsRefused(t *testing.T) {
	withPublicNodes(t, func(r stackRig) {
		db := part("db", 1, publishingPorts([2]uint32{0, 6379}, [2]uint32{0, 9121}))
		r.wantRefusal(r.Context(), stackOf(db), "port 6379 to everybody")
	})
}

func TestAnOpenDatabasePortStaysOpen(t *testing.T) {
	withPublicNodes(t, func(r stackRig) {
		r.submitAll(unlocking(stackOf(part("db", 1, onPostgresPort)), "5432/tcp"))
		r.submit(part("db", 2, onPostgresPort))
		r.wantBindAddresses("map[]")
	})
}

func TestAPortWithoutAnAddressKeepsItsLocks(t *testing.T) {
	open := part("pg", 1, serving(80))
	for name, change := range map[string]func(stackRig){
		"a rename": func(r stackRig) { r.submitAs(r.asOperator(), open) },
		"a deploy without it in between": func(r stackRig) {
			r.submit(part("web", 1))
			r.submit(open)
		},
		"down": func(r stackRig) {
			r.takeDown(r.asOperator())
			r.submitAs(r.asOperator(), open)
		},
		"Docker's client": func(r stackRig) {
			r.takeDown(r.Context())
			if _, err := r.stacks.CreateService(r.Context(), open.Spec, control.UpdateOptions{}); err != nil {
				r.Fatal(err)
			}
		},
		"an update by hand": func(r stackRig) {
			r.submit(part("pg", 1))
			r.updateByHand("s_pg", serving(80))
		},
		"--allow restrictions": func(r stackRig) {
			s := stackOf(open)
			s.Allow = []string{shoalapi.AllowRestrictions}
			r.submitAll(s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.submit(part("db", 1, serving(80), onLoopback))
				change(r)
				r.wantLabel("s_pg", cluster.LabelPublishAddress, "127.0.0.1")
			})
		})
	}
}

func TestOnlyAnAdminUnlocksABindAddress(t *testing.T) {
	withStacks(t, func(r stackRig) {
		listed := stackOf(part("db", 1, serving(80), labeled(cluster.LabelPublishFrom, "192.0.2.1")))
		r.submit(part("db", 1, serving(80), onLoopback))
		r.wantRefusal(r.Context(), listed, "add --unlock 8080/tcp")
		r.wantRefusal(r.asOperator(), unlocking(listed, "8080/tcp"), "admin run:\n  shoal unlock --stack s 8080/tcp")

		moved := stackOf(part("db", 1, serving(80), labeled(cluster.LabelPublishFrom, "192.0.2.1")))
		moved.Services[0].Spec.EndpointSpec.Ports[0].PublishedPort = 8081
		r.wantRefusal(r.asOperator(), unlocking(moved, "8081/tcp"), "admin run:\n  shoal unlock --stack s 8081/tcp")

		request := shoalapi.UnlockRequest{Stack: "s", Addresses: []string{"8080"}}
		if _, err := r.stacks.Unlock(r.asOperator(), request); !errdefs.IsPermissionDenied(err) {
			r.Errorf("got %v for an operator, want a refusal", err)
		}
		if _, err := r.stacks.Unlock(r.Context(), request); err != nil {
			r.Fatal(err)
		}

		r.submitAs(r.asOperator(), listed.Services...)
		r.wantBindAddresses("map[]")

		// What an admin has opened, an operator may deploy again.
		r.takeDown(r.asOperator())
		r.submitAs(r.asOperator(), listed.Services...)
		r.wantBindAddresses("map[]")
	})
}

func TestAnEgressListStaysUntilItIsUnlocked(t *testing.T) {
	for name, takeAway := range map[string]func(stackRig){
		"at once":       func(stackRig) {},
		"after a prune": func(r stackRig) { r.submit(part("web", 1)) },
		"after down":    func(r stackRig) { r.takeDown(r.Context()) },
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				open := stackOf(part("job", 1), part("web", 1), part("new", 1))
				r.submit(part("job", 1, labeled(cluster.LabelEgress, "none")), part("web", 1))
				takeAway(r)
				r.wantRefusal(r.Context(), open, "add --unlock s_job")

				out := r.submitAll(unlocking(open, "s_job"))
				if !regexp.MustCompile(`without an egress list: .*s_new`).MatchString(fmt.Sprint(out.Findings)) {
					r.Errorf("got %+v, want a line about the new service", out.Findings)
				}

				// What was opened on purpose may go and return.
				r.submit(part("web", 1))
				r.submitAll(open)
			})
		})
	}
}

func TestAnAutomaticRollbackPublishesNoRemovedPort(t *testing.T) {
	moved, routed := publishingPorts([2]uint32{8081, 6379}), labeled("shoal.http", "a.test=6379")
	for name, c := range map[string]struct {
		failed shoalapi.SubmittedService
		want   string
	}{
		"removed":             {part("db", 1), "[] map[]"},
		"moved":               {part("db", 1, moved), "[8080] map[]"},
		"replaced by a route": {part("db", 1, routed), "[8080] map[]"},
		"renamed":             {part("cache", 1, serving(6379)), "[8080] map[]"},
		"renamed, and narrowed": {part("cache", 1, serving(6379), onLoopback),
			"[8080] map[shoal.publish.address:127.0.0.1]"},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			r.submitAll(unlocking(stackOf(part("db", 1, serving(6379)), part("web", 1)), "8080/tcp"))
			r.submitAll(unlocking(stackOf(c.failed, part("web", 2, stalling)), "8081/tcp"))
			r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingOutOfMemory)
			r.wantFailure("1=live 2=failed", "s_web")

			spec, ports := &r.service("s_db").Spec, []uint32{}
			for _, p := range cluster.PortsOf(spec) {
				ports = append(ports, p.PublishedPort)
			}
			if got := fmt.Sprint(ports, " ", cluster.ExposureOf(spec).Labels(cluster.PortAccess)); got != c.want {
				r.Errorf("got %s, want %s", got, c.want)
			}
			if changes := r.wantHistory("1=live 2=failed").ChangesByHand; len(changes) > 0 {
				r.Errorf("got the changes by hand %+v, want none", changes)
			}
		})
	}
}

func TestARollbackGivesARemovedServiceItsLocks(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1, serving(80)), part("web", 1))
		r.submit(part("db", 1, serving(80), onLoopback, labeled(cluster.LabelEgress, "none")), part("web", 1))
		r.submit(part("web", 1))

		request := shoalapi.Rollback{To: 1, Allow: []string{shoalapi.UnlockPrefix + "8080/tcp"}}
		if _, err := r.stacks.RollBackStack(r.asOperator(), "s", request); !strings.Contains(fmt.Sprint(err),
			"an admin") {
			r.Errorf("got %v for an operator's --unlock, want a refusal", err)
		}
		if _, err := r.stacks.RollBackStack(r.asOperator(), "s", shoalapi.Rollback{To: 1}); err != nil {
			r.Fatal(err)
		}

		r.pass()
		r.wantBindAddresses("map[shoal.publish.address:127.0.0.1]")
		r.wantLabel("s_db", cluster.LabelEgress, "none")
	})
}
