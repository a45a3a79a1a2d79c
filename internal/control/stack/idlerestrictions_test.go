package stack_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

func TestAServiceWithAnIdleRestrictionStaysOperable(t *testing.T) {
	const key, refusal = "shoal.http.signin", "would close nothing"
	misspelled := labeled(key, "true")

	withStallingTasks(t, "it is scaled, gets variables and goes back", func(r stackRig) {
		r.submit(part("web", 1))
		r.wantRefusal(r.Context(), r.rereading(part("web", 1, misspelled)), refusal)

		stored := r.service("s_web").Clone().(*cluster.Service) // as version 0.6 has accepted it
		misspelled(&stored.Spec)
		r.write(store.PutSpec(stored))
		r.wantRefusal(r.Context(), stackOf(part("web", 1, misspelled)), refusal)

		for _, replicas := range []uint64{2, 1} {
			r.updateByHand("s_web", func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &replicas })
			r.pass()
		}

		r.changeVariable(part("web", 1, misspelled, labeled("owner", "ann")))
		r.submit(part("web", 2, stalling))
		r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingOutOfMemory)
		r.want("s_web.1=1")
		if revisions := r.inspect(r.Context()).Revisions; !revisions[len(revisions)-1].WentBack {
			r.Errorf("got the revisions %+v, want that the last has gone back", revisions)
		}

		r.submit(part("web", 3))
		r.rollBackStack()
		r.want("s_web.1=1")
	})

	withStallingTasks(t, "no request adds the label", func(r stackRig) {
		r.submit(part("web", 1))
		old, next := r.service("s_web"), part("web", 1, misspelled).Spec
		_, err := r.control.UpdateService(r.Context(), old.ID, old.Version.Index, next, control.UpdateOptions{})
		if !strings.Contains(fmt.Sprint(err), refusal) {
			r.Errorf("got the error %v, want a refusal", err)
		}
	})
}

func TestADeployCannotChangeANetworkInPlace(t *testing.T) {
	withStacks(t, func(r stackRig) {
		s := stackOf(part("web", 1))
		s.Networks = []network.CreateRequest{
			{Name: "s_back", Driver: "overlay", Labels: map[string]string{cluster.LabelStack: "s"}},
		}
		r.submitAll(s)

		s.Networks[0].IPAM = &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.9.0.0/24")}}}
		r.wantRefusal(r.Context(), s, "cannot get the subnet 10.9.0.0/24")

		s.Networks[0].Name = "s_new"
		r.submitAll(s)
		r.submitAll(s)

		s.Networks[0].Internal = true
		r.wantRefusal(r.Context(), s, "cannot become internal")
	})
}
