package stacks_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

var postgresPort = []cluster.ServicePort{{Service: "s_db", Target: 5432}}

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

func TestALoopbackPortLastsThroughLaterDeploys(t *testing.T) {
	withPublicNodes(t, func(r stackRig) {
		const closed = "map[shoal.publish.address:127.0.0.1]"
		postgres := publishingPorts([2]uint32{5432, 5432})
		first := stackOf(part("db", 1, postgres))
		first.LoopbackPorts = postgresPort
		out := r.submitAll(first)
		if len(out.OpenDatabases) > 0 || strings.Contains(fmt.Sprint(warningsOf(out.Findings)), "to anyone") {
			r.Errorf("got %+v, want neither a question nor a warning", out)
		}
		r.wantBindAddresses(closed)

		out = r.submit(part("db", 1, postgres))
		if !out.IsUnchanged || len(lossesOf(out.Findings))+len(out.ChangesByHand) > 0 {
			r.Errorf("got %+v for the same file, want no change", out)
		}

		r.submit(part("db", 2, postgres))
		r.wantBindAddresses(closed)
		r.rollBackStack()
		r.wantBindAddresses(closed)

		// The answer is about the database's port, whatever its number, and about no other.
		r.submit(part("db", 1, publishingPorts([2]uint32{15432, 5432}, [2]uint32{9187, 9187})))
		r.wantBindAddresses("map[shoal.publish.address.15432/tcp:127.0.0.1]")

		opened := stackOf(part("db", 1, postgres, labeled(cluster.LabelPublishFrom, "192.0.2.1")))
		opened.Allow = []string{shoalapi.AllowRestrictions}
		r.submitAll(opened)
		r.wantBindAddresses("map[]")
	})
}

func TestWhichDatabasePortsAreOffered(t *testing.T) {
	postgres := publishingPorts([2]uint32{5432, 5432})
	inSwarmMode := func(s *swarm.ServiceSpec) { s.Labels = map[string]string{cluster.LabelStack: "s"} }
	for name, tt := range map[string]struct {
		options            []specOption
		isOffered, isNoted bool
	}{
		"open":           {[]specOption{postgres}, true, true},
		"no database":    {[]specOption{serving(80)}, false, false},
		"meant to be":    {[]specOption{postgres, labeled(cluster.LabelPublishFrom, "any")}, false, false},
		"listed":         {[]specOption{postgres, labeled(cluster.LabelPublishFrom+".5432", "private")}, false, false},
		"public address": {[]specOption{postgres, labeled(cluster.LabelPublishAddress, "203.0.113.7")}, false, true},
		"mode swarm":     {[]specOption{postgres, inSwarmMode}, false, true},
		"no number":      {[]specOption{publishingPorts([2]uint32{0, 5432}, [2]uint32{80, 80})}, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			withPublicNodes(t, func(r stackRig) {
				out := r.submit(part("db", 1, tt.options...))
				if isOffered := len(out.OpenDatabases) > 0; isOffered != tt.isOffered {
					r.Errorf("got the offers %v, want one: %t", out.OpenDatabases, tt.isOffered)
				}

				for _, texts := range [][]string{warningsOf(out.Findings), r.wantHistory("1=live").Reminders} {
					if strings.Contains(fmt.Sprint(texts), "PostgreSQL's port 5432 to anyone") != tt.isNoted {
						r.Errorf("got %q, want the port in it: %t", texts, tt.isNoted)
					}
				}

				// The port may have clients by now.
				again := stackOf(part("db", 2, tt.options...))
				again.LoopbackPorts = postgresPort
				_, err := r.stacks.SubmitStack(r.Context(), "s", again)
				if !strings.Contains(fmt.Sprint(err), "does not open") {
					r.Errorf("got %v for an answer to no question, want a refusal", err)
				}
			})
		})
	}
}
