package network

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/gap"
)

var someGap = gap.Gap{Start: 1, Length: 30 * time.Second, InternalLength: 10 * time.Second}

func TestOtherServicesWaitUntilTheNextTaskListensOnTheirPort(t *testing.T) {
	const run, starting, stopped = swarm.TaskStateRunning, swarm.TaskStateStarting, swarm.TaskStateShutdown
	for _, c := range []struct {
		name           string
		state, desired swarm.TaskState
		socket         string
		want           bool
	}{
		{"the old task stops", run, stopped, "0.0.0.0:5432", true},
		{"the new task is prepared", swarm.TaskStateReady, swarm.TaskStateReady, "", true},
		{"it starts", starting, run, "", true},
		{"it listens on loopback", starting, run, "127.0.0.1:5432", true},
		{"it listens, and is not healthy yet", starting, run, "0.0.0.0:5432", false},
		{"it listens on another port", starting, run, "0.0.0.0:9187", true},
		{"it runs", run, run, "", false},
	} {
		for _, takesVIP := range []bool{false, true} {
			db := serviceOn("db", "a", "10.1.0.2")
			db.Gap = someGap

			address := map[bool]string{false: "10.1.0.9", true: "10.1.0.2"}[takesVIP]
			replica := withAddr(task("t", "db", "n1", "", c.state, c.desired), "a", address, 1)
			replica.TakesVIP = takesVIP
			replica.Labels = map[string]string{
				cluster.LabelCompatMode: "compose",
			}
			if c.socket != "" {
				replica.Sockets = &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort(c.socket)}}
			}

			in := Input{Nodes: []*cluster.Node{node("n1", 1, swarm.NodeStateReady)}}
			in.Services, in.Tasks = []*cluster.Service{db}, []*cluster.Task{replica}
			o := DeriveOverlays(in, []*cluster.Network{overlayNetwork("a", "10.1.0.0/24", "4097")})[0]

			holdsPort := func(v VIP) bool { return v.Gap == someGap && !slices.Contains(v.OpenPorts, 5432) }
			waits := slices.ContainsFunc(o.ListAddressRules(), holdsPort)
			resolves := slices.ContainsFunc(o.Names, func(n Name) bool { return n.Name == "db-name" && len(n.Addrs) == 1 })
			if waits != c.want || !resolves {
				t.Errorf("%s, takes the VIP: %t: got waits %t, resolves %t; want %t and true",
					c.name, takesVIP, waits, resolves, c.want)
			}
		}
	}
}

func TestOnlyTCPPortsWaitThroughAGap(t *testing.T) {
	web := service("web", published("tcp", 53, 53), published("udp", 53, 53))
	web.Gap = someGap

	ports := Derive(Input{Network: ingressNetwork(), Services: []*cluster.Service{web}}).Ports
	if len(ports) != 2 || ports[0].Gap != someGap || ports[1].Gap.IsOpen() {
		t.Errorf("got %+v, want a gap on the TCP port alone", ports)
	}
}

func TestThePlannerDecidesWhetherAStoppingTaskIsABackend(t *testing.T) {
	for _, c := range []struct {
		desired swarm.TaskState
		traffic cluster.Traffic
		want    bool
	}{
		{swarm.TaskStateRunning, 0, true},
		{swarm.TaskStateRunning, cluster.TrafficWithheld, false},
		{swarm.TaskStateShutdown, 0, false},
		{swarm.TaskStateShutdown, cluster.TrafficExtended, true},
	} {
		db := serviceOn("db", "a", "10.1.0.2")
		db.Gap = someGap
		replica := withAddr(task("t", "db", "n1", "", swarm.TaskStateRunning, c.desired), "a", "10.1.0.9", 1)
		replica.Traffic = c.traffic

		in := Input{Nodes: []*cluster.Node{node("n1", 1, swarm.NodeStateReady)}}
		in.Services, in.Tasks = []*cluster.Service{db}, []*cluster.Task{replica}
		vip := DeriveOverlays(in, []*cluster.Network{overlayNetwork("a", "10.1.0.0/24", "4097")})[0].VIPs[0]
		if isBackend := len(vip.Backends) == 1; isBackend != c.want || vip.Gap.IsOpen() == c.want {
			t.Errorf("desired state %s, traffic %d: got %+v, want a backend instead of the gap: %t",
				c.desired, c.traffic, vip, c.want)
		}
	}
}
