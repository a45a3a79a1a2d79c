package exposure

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/cloudinfo"
)

// mockRecords is a swarm that has only nodes.
type mockRecords struct{ nodes []cluster.Object }

func (m mockRecords) OfKind(cluster.Kind) iter.Seq[cluster.Object] { return slices.Values(m.nodes) }
func (m mockRecords) Swarm() *cluster.Swarm                        { return nil }

// swarmWith returns a swarm of one node, which advertises the first address and has the others.
func swarmWith(advertised string, addrs ...string) mockRecords {
	n := &cluster.Node{}
	n.Status.Addr = advertised
	for _, a := range addrs {
		n.Addrs = append(n.Addrs, netip.MustParseAddr(a))
	}
	return mockRecords{nodes: []cluster.Object{n}}
}

func TestReachOf(t *testing.T) {
	public := swarmWith("10.0.0.5", "10.0.0.5", "203.0.113.7")
	nat := swarmWith("10.0.0.5", "10.0.0.5", "100.64.0.1", "172.17.0.1")
	vpn := swarmWith("100.64.0.1", "10.0.0.5", "100.64.0.1")
	group := swarmWith("10.0.0.5", "10.0.0.5")
	group.nodes[0].(*cluster.Node).Description.Engine.Labels = map[string]string{cloudinfo.LabelInstance: "i-1"}

	for i, c := range []struct {
		records Records
		labels  string
		want    Reach
	}{
		{nil, "", EverybodyBehindNAT},
		{nil, at + "203.0.113.7", EverybodyInPublic},
		{nil, at + "0.0.0.0/0", EverybodyInPublic},
		{nil, at + "10.0.0.0/7", EverybodyInPublic},
		{nil, at + "10.0.0.0/8", PrivateNetwork},
		{public, "", EverybodyInPublic},
		{public, at + "127.0.0.1,::1", OnlyNodes},
		{public, at + "10.0.0.5", PrivateNetwork},
		{public, at + "10.0.0.5 shoal.balancer=true", EverybodyByBalancer},
		{public, private, ListedClients},
		{public, " shoal.publish.from=0.0.0.0/0", EverybodyInPublic},
		{public, " shoal.publish.from=none", Nobody},
		{nat, "", EverybodyBehindNAT},
		{nat, at + "10.0.0.5", EverybodyBehindNAT},
		{nat, at + "100.64.0.1", PrivateNetwork},
		{nat, at + "172.17.0.1", PrivateNetwork},
		{vpn, at + "10.0.0.5", EverybodyBehindNAT},
		{vpn, at + "100.64.0.1", PrivateNetwork},
		{group, "", EverybodyByBalancer},
		{group, " shoal.balancer=false", PrivateNetwork},
		{group, at + "10.0.0.5", PrivateNetwork},
	} {
		spec := new(specsOf("web 8080:80" + c.labels)["web"])
		if got := ReachOf(c.records, spec, cluster.PortsOf(spec)[0]); got != c.want {
			t.Errorf("case %d,%s: got the reach %d, want %d", i, c.labels, got, c.want)
		}
	}
}

func TestListEndpoints(t *testing.T) {
	for _, c := range []struct{ stack, want string }{
		{"web 8080:80" + site + open + "/hook; blog 81:80 shoal.http=http://b.test; off shoal.edge=false" + host,
			"a.test [web] [sign-in]; a.test/hook [web] [anyone]; http://b.test [blog] [anyone]; " +
				"8080/tcp [web] [anyone who reaches a node]"},
		{"web" + site + admin + login, "a.test [web] [anyone]; a.test/admin [web] [login m]"},
		{"web" + site + admin + login + " traefik.http.routers.r.priority=1",
			"a.test [web] [anyone]; a.test/admin [web] [anyone]"},
		{"web shoal.http=a.test,http://a.test" + signIn + admin + login,
			"a.test [web] [sign-in]; http://a.test [web] [sign-in]; a.test/admin [web] [sign-in login m]"},
		{"web shoal.http=http://a.test; adm" + admin + login,
			"http://a.test [web] [anyone]; a.test/admin [adm] [login m]; http://a.test/admin [web] [anyone]"},
	} {
		m := newMockSwarm(t)
		m.force(c.stack)

		var rows []string
		for _, e := range ListEndpoints(m.store.Snapshot()) {
			rows = append(rows, fmt.Sprint(e.Address, " ", e.Services, e.Access))
		}
		if got := strings.Join(rows, "; "); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
