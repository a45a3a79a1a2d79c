package address_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestOpenPortsGetTheirOwnNumbers(t *testing.T) {
	s := plantest.New(t)
	s.Service("web", 1, publish(5005))
	s.Put(&cluster.Claim{ID: cluster.ClaimPort("tcp", 5005), Owner: "web"})
	s.Settle(address.Planner{})

	plantest.Change(s, "web", func(v *cluster.Service) {
		open := swarm.PortConfig{TargetPort: 80}
		v.Spec.EndpointSpec.Ports = append(v.Spec.EndpointSpec.Ports, open, open)
	})
	s.Settle(address.Planner{})

	p := plantest.Get[*cluster.Service](s, "web").Endpoint.Ports
	if len(p) != 3 || p[0].PublishedPort != 5005 || min(p[1].PublishedPort, p[2].PublishedPort) < 30000 ||
		p[1] == p[2] {
		t.Errorf("ports %+v", p)
	}
}

func TestIngressVIP(t *testing.T) {
	s := plantest.New(t)
	putIngress(s, "10.0.0.0/30") // one address besides the gateway
	endpoint := func(id string) swarm.Endpoint { return plantest.Get[*cluster.Service](s, id).Endpoint }
	for _, id := range []string{"a", "late"} {
		s.Service(id, 1, publish(0))
		s.Settle(address.Planner{})
	}

	v := endpoint("a").VirtualIPs
	if len(v) != 1 || v[0].NetworkID != "ing" || v[0].Addr.Masked().String() != "10.0.0.0/30" {
		t.Errorf("VIPs %v", v)
	}
	if e := endpoint("late"); len(e.Ports) != 1 || len(e.VirtualIPs) != 0 {
		t.Errorf("on a full network: %+v", e)
	}

	plantest.Change(s, "a", func(v *cluster.Service) { v.Spec.EndpointSpec = nil })
	s.Settle(address.Planner{})
	if len(endpoint("a").VirtualIPs) != 0 || len(endpoint("late").VirtualIPs) != 1 {
		t.Errorf("the VIP was not released: %+v, %+v", endpoint("a"), endpoint("late"))
	}
}

func TestAServiceWithoutAVIPAsksAgain(t *testing.T) {
	s := plantest.New(t)
	putOverlay(s, "team", "10.1.0.0/30") // one address beside the gateway's
	s.Service("first", 1, onNetworks("team"))
	s.Service("second", 1, onNetworks("team"))

	if _, _, again := s.Plan(address.Planner{}); !again.After(s.Now) {
		t.Errorf("got a new plan at %v, want a time after %v", again, s.Now)
	}
}

// A proxy in another stack keeps the address that it has looked up at its start.
func TestAServiceThatIsCreatedAgainGetsItsFormerVIP(t *testing.T) {
	for name, isNodeBack := range map[string]bool{"all nodes drop the address": true, "a node lags": false} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New(t)
			s.Node("n1")
			putOverlay(s, "proxy", "10.1.0.0/24")
			asBlog := func(v *cluster.Service) { v.Spec.Name, v.CreatedAt = "blog", s.Now }
			listVIPs := func(id string) []swarm.EndpointVirtualIP {
				s.Settle(address.Planner{})
				return plantest.Get[*cluster.Service](s, id).Endpoint.VirtualIPs
			}

			s.Service("first", 1, onNetworks("proxy"), asBlog)
			former := listVIPs("first")
			_, err := s.Store.Update(t.Context(), func(tx *store.Tx) error {
				tx.Write(store.Delete(plantest.Get[*cluster.Service](s, "first")))
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}

			s.Service("second", 1, onNetworks("proxy"), asBlog)
			if got := listVIPs("second"); len(got) > 0 {
				t.Fatalf("while a node may route to %v: got %v, want no VIP yet", former, got)
			}

			if isNodeBack {
				s.AppliedVersions["n1"] = s.Store.Index()
			} else {
				s.Now = s.Now.Add(time.Minute)
			}
			if got := listVIPs("second"); len(got) != 1 || slices.Equal(got, former) != isNodeBack {
				t.Errorf("got %v after %v, want the same VIP: %t", got, former, isNodeBack)
			}
		})
	}
}
