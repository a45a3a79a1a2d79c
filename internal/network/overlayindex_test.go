package network

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/cluster/store"
)

// randomNetwork holds the records of one network. Names and stacks come from short lists, so that services often share
// them. Addresses collide between services only now and then, because that ends an index.
type randomNetwork struct {
	*rapid.T
	network  *cluster.Network
	nodes    [3]*cluster.Node
	services map[string]Input // each with its tasks; "" has the plain containers
}

var randomServiceIDs = []string{"", "s1", "s2", "s3", "s4"}

func (r *randomNetwork) pick(n int) int { return rapid.IntRange(0, n-1).Draw(r.T, "choice") }

// isRare returns true in about one call of n. rapid favors the ends of a range, so it tests for the middle.
func (r *randomNetwork) isRare(n int) bool { return r.pick(n) == n/2 }

func (r *randomNetwork) drawName() string { return []string{"web", "Web", "db", "s1-name"}[r.pick(4)] }

// drawAddrs returns an IPv4 and an IPv6 address, usually of those that are reserved for the service.
func (r *randomNetwork) drawAddrs(service, host int) []netip.Prefix {
	if r.isRare(60) {
		service = r.pick(len(randomServiceIDs))
	}

	return []netip.Prefix{
		netip.MustParsePrefix(fmt.Sprintf("10.1.0.%d/24", 10*service+host+2)),
		netip.MustParsePrefix(fmt.Sprintf("fd00::%d/64", 10*service+host+2)),
	}
}

// drawService replaces a service and its tasks.
func (r *randomNetwork) drawService(i int) {
	id := randomServiceIDs[i]
	labels := map[string]string{cluster.LabelStack: []string{"shop", "shop", "shop", "blog", ""}[r.pick(5)]}
	if r.pick(2) == 0 {
		labels[cluster.LabelCompatMode] = "compose"
	}
	if r.isRare(60) {
		labels[cluster.LabelSleepAfter] = "1h"
	}

	var in Input
	for slot := range r.pick(4) {
		in.Tasks = append(in.Tasks, r.drawTask(i, slot, labels))
	}

	if id != "" && r.pick(3) > 0 {
		s := serviceOn(id, "a", "", r.drawName(), r.drawName())
		s.Spec.Labels = labels
		s.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(1 + r.pick(2)))}
		for _, addr := range r.drawAddrs(i, 0)[:r.pick(3)] {
			s.Endpoint.VirtualIPs = append(s.Endpoint.VirtualIPs, swarm.EndpointVirtualIP{NetworkID: "a", Addr: addr})
		}
		if r.pick(3) == 0 {
			fixed := r.drawAddrs(i, 1)[0].Addr().String()
			s.Spec.TaskTemplate.Networks[0].DriverOpts = map[string]string{cluster.OptionAddress: fixed}
		}
		if r.pick(2) == 0 {
			s.Gap = gap.Gap{Start: int64(r.pick(3)), Length: time.Second}
		}
		in.Services = append(in.Services, s)
	}

	r.services[id] = in
}

func (r *randomNetwork) drawTask(service, slot int, labels map[string]string) *cluster.Task {
	id := randomServiceIDs[service]
	state := []swarm.TaskState{"running", "running", "starting", "assigned", "failed"}[r.pick(5)]
	desired := []swarm.TaskState{"running", "running", "shutdown"}[r.pick(3)]
	t := task(fmt.Sprint("t", service, slot), id, fmt.Sprint("n", r.pick(4)), "", state, desired)
	t.Slot, t.ServiceName, t.Labels = slot, id, labels
	t.Hostname = []string{"", r.drawName()}[r.pick(2)]
	t.Sockets = &cluster.Sockets{Forwarded: []uint16{80, 443}[:r.pick(3)]}

	host := 1 + slot
	if id == "" {
		t.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{}
		t.Spec.Networks = []swarm.NetworkAttachmentConfig{{Target: "a", Aliases: []string{r.drawName(), r.drawName()}}}
	} else if r.pick(3) == 0 {
		t.TakesVIP, host = true, 0
	}

	addrs := r.drawAddrs(service, host)[:1+r.pick(2)]
	t.NetworksAttachments = []swarm.NetworkAttachment{{Network: swarm.Network{ID: "a"}, Addresses: addrs}}
	return t
}

// change changes some records, and returns the services that a manager would mark as changed.
func (r *randomNetwork) change() map[string]bool {
	changed := map[string]bool{}
	for range 1 + r.pick(2) {
		i := r.pick(len(randomServiceIDs))
		r.drawService(i)
		changed[randomServiceIDs[i]] = true
	}

	if r.isRare(5) {
		i := r.pick(len(r.nodes))
		r.nodes[i] = node(fmt.Sprint("n", i), uint16(1+r.pick(9)), []swarm.NodeState{"ready", "down"}[r.pick(2)])
		for id, in := range r.services {
			if slices.ContainsFunc(in.Tasks, func(t *cluster.Task) bool { return t.NodeID == r.nodes[i].ID }) {
				changed[id] = true
			}
		}
	}

	if r.isRare(20) {
		r.network = overlayNetwork("a", "10.1.0.0/24", fmt.Sprint(5000+r.pick(2)))
	}
	return changed
}

func (r *randomNetwork) collect(ids []string) Input {
	in := Input{Nodes: r.nodes[:]}
	for _, id := range ids {
		in.Services = append(in.Services, r.services[id].Services...)
		in.Tasks = append(in.Tasks, r.services[id].Tasks...)
	}
	return in
}

func (r *randomNetwork) wantEqual(what string, got, want *Overlay) {
	if !got.Equal(want) {
		r.Fatalf("%s differs (-want +got):\n%s", what, cmp.Diff(listFields(want), listFields(got), byValue,
			cmpopts.EquateEmpty()))
	}
}

// listFields hides the method Equal from cmp.Diff, which would otherwise not say which entry differs.
func listFields(o *Overlay) any {
	type fields Overlay
	return (*fields)(o)
}

// sendDelta returns what a node that has old makes of the encoded change to next.
func (r *randomNetwork) sendDelta(old, next *Overlay) *Overlay {
	var received OverlayDelta
	b, err := store.Marshal(DiffOverlays(old, next))
	if err == nil {
		err = store.Unmarshal(b, &received)
	}
	if err != nil {
		r.Fatal(err)
	}
	return received.Apply(old)
}

func TestIndexAndDeltasAgreeWithDerivingEverything(t *testing.T) {
	steps, updates := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		r := &randomNetwork{T: t, network: overlayNetwork("a", "10.1.0.0/24", "5000"), services: map[string]Input{}}
		for i := range r.nodes {
			r.nodes[i] = node(fmt.Sprint("n", i), uint16(i+1), swarm.NodeStateReady)
		}

		var index *OverlayIndex
		var onNode *Overlay
		for range 30 {
			changed := r.change()
			all := r.collect(randomServiceIDs)
			steps++
			if index != nil && index.Update(r.collect(slices.Collect(maps.Keys(changed))), r.network, changed) {
				updates++
			} else {
				index = IndexOverlay(all, r.network)
			}

			var want *Overlay
			if derived := DeriveOverlays(all, []*cluster.Network{r.network}); len(derived) > 0 {
				want = derived[0]
			}
			if index != nil {
				r.wantEqual("the index", index.Overlay(), want)
			}

			if onNode == nil || want == nil {
				onNode = want
				continue
			}
			onNode = r.sendDelta(onNode, want)
			r.wantEqual("the node's network", onNode, want)
		}
	})

	if updates < steps/2 {
		t.Errorf("%d of %d changes were derived by service, want at least half", updates, steps)
	}
}

func TestAVIPThatTwoServicesHoldIsListedOnce(t *testing.T) {
	const run, shut = swarm.TaskStateRunning, swarm.TaskStateShutdown
	waiting := withAddr(task("t1", "s1", "n1", "", swarm.TaskStateAssigned, shut), "a", "10.1.0.2", 1)
	waiting.TakesVIP = true
	in := Input{
		Nodes:    []*cluster.Node{node("n1", 1, swarm.NodeStateReady)},
		Services: []*cluster.Service{serviceOn("s2", "a", "10.1.0.2"), serviceOn("s1", "a", "10.1.0.2")},
		Tasks:    []*cluster.Task{waiting, withAddr(task("t2", "s1", "n1", "", run, run), "a", "10.1.0.3", 2)},
	}

	got := DeriveOverlays(in, []*cluster.Network{overlayNetwork("a", "10.1.0.0/24", "5000")})[0].VIPs
	want := []VIP{{Addr: netip.MustParseAddr("10.1.0.2"), Backends: addrs("10.1.0.3")}}
	if !slices.EqualFunc(got, want, VIP.Equal) {
		t.Errorf("got the VIPs %+v, want %+v", got, want)
	}
}
