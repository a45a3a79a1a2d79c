package dispatch_test

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/network"
)

// withNetwork attaches a task to a network.
func withNetwork(t *cluster.Task, networkID, addr string) *cluster.Task {
	t.NetworksAttachments = append(t.NetworksAttachments, swarm.NetworkAttachment{
		Network: swarm.Network{ID: networkID}, Addresses: []netip.Prefix{netip.MustParsePrefix(addr + "/24")},
	})
	return t
}

func overlayNet(id, subnet, vni string) *cluster.Network {
	n := &cluster.Network{}
	n.ID, n.Spec.Name = id, id
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix(subnet)}}}
	n.DriverState.Options = map[string]string{cluster.OptionVNI: vni}
	return n
}

func TestANodeKnowsTheNetworksOfItsTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1", "n2")
		w.create(overlayNet("a", "10.1.0.0/24", "4097"), overlayNet("b", "10.2.0.0/24", "4098"),
			withNetwork(newTask("t1", "n1", 0), "a", "10.1.0.5"), withNetwork(newTask("t2", "n2", 0), "b", "10.2.0.5"))
		sess := mustOpen(t, w.dial(w.startLeader(), "n1"))
		var have []*network.Overlay

		// nextNetworks reads frames until the node's networks change, and formats each as "NETWORK: ENDPOINTS".
		nextNetworks := func() []string {
			t.Helper()
			for {
				f := sess.next()
				if !f.Complete && len(f.Overlays)+len(f.OverlayDeltas)+len(f.OverlaysGone) == 0 {
					continue
				}

				var err error
				have, err = f.ResolveOverlays(have)
				if err != nil {
					t.Fatal(err)
				}

				var out []string
				for _, o := range have {
					s := o.ID + ":"
					for _, e := range o.Endpoints {
						s += " " + e.Addr.String()
					}

					out = append(out, s)
				}

				return out
			}
		}

		expect := func(got []string, want ...string) {
			t.Helper()
			if !slices.Equal(got, want) {
				t.Errorf("the node knows %q, want %q", got, want)
			}
		}

		expect(nextNetworks(), "a: 10.1.0.5")
		w.create(withNetwork(newTask("t3", "n2", 0), "a", "10.1.0.6")) // another node's task on the same network
		expect(nextNetworks(), "a: 10.1.0.5 10.1.0.6")
		w.create(withNetwork(newTask("t4", "n1", 0), "b", "10.2.0.6"))
		expect(nextNetworks(), "a: 10.1.0.5 10.1.0.6", "b: 10.2.0.5 10.2.0.6")

		// A terminal task's network is dropped, although the task's record remains.
		w.update(func(tx *store.Tx) {
			task, _ := store.Get[*cluster.Task](tx.Snapshot, "t1")
			task = task.Clone().(*cluster.Task)
			task.Status.State = swarm.TaskStateFailed
			tx.Write(store.PutState(task))
		})

		expect(nextNetworks(), "b: 10.2.0.5 10.2.0.6")

		// The node gets changes only for networks that it has a task on.
		w.create(withNetwork(newTask("t5", "n2", 0), "a", "10.1.0.7"))
		w.create(withNetwork(newTask("t6", "n2", 0), "b", "10.2.0.7"))
		expect(nextNetworks(), "b: 10.2.0.5 10.2.0.6 10.2.0.7")
	})
}

func objects[T cluster.Object](tx *store.Tx) iter.Seq[cluster.Object] {
	return func(yield func(cluster.Object) bool) {
		for o := range store.List[T](tx.Snapshot) {
			if !yield(o) {
				return
			}
		}
	}
}

// After random changes, the incrementally derived networks equal those derived from all records.
func TestNetworksFollowEveryChange(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			pick := func(prefix string, n int) string { return fmt.Sprint(prefix, 1+r.IntN(n)) }
			w := newWorld(t, "m1", "n1", "n2", "n3")
			s := w.startLeader()
			subnets := map[string]string{"a1": "10.1.0", "a2": "10.2.0", "a3": "10.3.0"}
			newRecord := func(id string) cluster.Object {
				netID := pick("a", 3)
				switch id[0] {
				case 'a':
					return overlayNet(id, subnets[id]+".0/24", fmt.Sprint(4096+int(id[1])))
				case 's':
					v := &cluster.Service{}
					v.ID, v.Spec.Name = id, pick("name", 4)
					v.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: netID}}
					v.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{{
						NetworkID: netID,
						Addr:      netip.MustParsePrefix(subnets[netID] + "." + id[1:] + "/24"),
					}}
					return v
				}

				task := withNetwork(newTask(id, pick("n", 3), 0), netID, subnets[netID]+".1"+id[1:])
				task.ServiceID = pick("s", 3)
				task.Status.State = []swarm.TaskState{swarm.TaskStateAssigned, swarm.TaskStateRunning,
					swarm.TaskStateRunning, swarm.TaskStateFailed}[r.IntN(4)]
				return task
			}

			for range 60 {
				w.update(func(tx *store.Tx) {
					id := []string{pick("a", 3), pick("s", 3), pick("t", 9), pick("t", 9),
						pick("t", 9), pick("n", 3)}[r.IntN(6)]
					var o cluster.Object
					lists := []iter.Seq[cluster.Object]{
						objects[*cluster.Network](tx), objects[*cluster.Service](tx),
						objects[*cluster.Task](tx), objects[*cluster.Node](tx),
					}
					for _, list := range lists {
						for found := range list {
							if found.Key() == id {
								o = found
							}
						}
					}

					switch old := o.(type) {
					case nil:
						tx.Write(store.Create(newRecord(id)))
					case *cluster.Node:
						n := old.Clone().(*cluster.Node)
						n.Status.State = []swarm.NodeState{swarm.NodeStateReady, swarm.NodeStateDown}[r.IntN(2)]
						tx.Write(store.PutState(n))
					default:
						tx.Write(store.Delete(old))
					}
				})

				time.Sleep(time.Second)
				snap := w.store.Snapshot()
				all := network.DeriveOverlays(network.Input{
					Nodes:    slices.Collect(store.List[*cluster.Node](snap)),
					Services: slices.Collect(store.List[*cluster.Service](snap)),
					Tasks:    slices.Collect(store.List[*cluster.Task](snap)),
					Port:     4789,
				}, slices.Collect(store.List[*cluster.Network](snap)))
				for _, node := range []string{"n1", "n2", "n3"} {
					var want []*network.Overlay
					for _, o := range all {
						if slices.ContainsFunc(o.Endpoints, func(e network.Endpoint) bool { return e.NodeID == node }) {
							want = append(want, o)
						}
					}

					if got := s.DesiredNetwork(node).Overlays; !slices.EqualFunc(got, want, (*network.Overlay).Equal) {
						t.Fatalf("seed %d: %s has %+v, want %+v", seed, node, got, want)
					}
				}
			}
		})
	}
}
