package dispatch

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestVolumesDerivedInStepsEqualThoseFromScratch(t *testing.T) {
	nodes := []string{"a", "b", "c"}
	rapid.Check(t, func(r *rapid.T) {
		w := plantest.New(t)
		w.Put(&cluster.Swarm{Level: cluster.Level})
		w.Service("db", 1, func(s *cluster.Service) { s.DefaultData = cluster.DataFollow })
		watch, snap := w.Store.Watch()
		defer watch.Close()

		pick := func(from ...string) string { return rapid.SampledFrom(from).Draw(r, "pick") }
		remove := func(o cluster.Object) {
			groups := []store.Group{{Changes: []store.Change{store.Delete(o)}}}
			if _, _, err := w.Store.Propose(t.Context(), groups); err != nil {
				r.Fatal(err)
			}
		}
		changeVolume := func(v *cluster.Volume) {
			v.Name, v.Home, v.CopyOn = "data", pick(nodes...), []string{pick(nodes...)}
			v.Users = []cluster.VolumeUser{{Service: "db", Slot: 2}}
		}

		view := nextVolumes(volumeView{}, snap, true)
		for range 30 {
			id, node := pick("v1", "v2", "v3", "v4"), pick(nodes...)
			v, hasVolume := store.Get[*cluster.Volume](w.Store.Snapshot(), id)
			n, hasNode := store.Get[*cluster.Node](w.Store.Snapshot(), node)
			switch action := pick("volume", "no volume", "node", "no node", "service"); {
			case action == "service":
				plantest.Change(w, "db", func(s *cluster.Service) {
					m := mount.Mount{Type: mount.Type(pick("volume", "bind")), Source: "data"}
					s.PreviousSpec, s.HookWait = &s.Clone().(*cluster.Service).Spec, nil
					s.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{m}
					if pick("hold", "go on") == "hold" {
						s.HookWait = &cluster.HookWait{}
					}
				})
			case !hasVolume:
				v = &cluster.Volume{ID: id}
				changeVolume(v)
				w.Put(v)
			case !hasNode:
				w.Node(node)
			case action == "volume":
				plantest.Change(w, id, changeVolume)
			case action == "no volume":
				remove(v)
			case action == "no node":
				remove(n)
			default:
				plantest.Change(w, node, func(n *cluster.Node) {
					n.Status.Addr = pick("192.0.2.1", "192.0.2.2")
					n.DataPathAddr = netip.MustParseAddr(n.Status.Addr)
				})
			}
			if pick("derive", "wait") == "wait" {
				continue
			}

			events, _ := watch.Take()
			view = nextVolumes(view, w.Store.Snapshot(), slices.ContainsFunc(events, outdatesVolumes))
			if want := nextVolumes(volumeView{}, w.Store.Snapshot(), true); !reflect.DeepEqual(view, want) {
				r.Fatalf("got %+v, want %+v", view, want)
			}
		}
	})
}

func TestAVolumesReportCostsTheSameAmongMoreVolumes(t *testing.T) {
	allocations := func(nodes int) float64 {
		w := plantest.New(t)
		for i := range 5 * nodes {
			w.Put(&cluster.Volume{ID: fmt.Sprint("v", i), Name: fmt.Sprint("v", i), Home: fmt.Sprint("n", i%nodes)})
		}

		old := nextVolumes(volumeView{}, w.Store.Snapshot(), true)
		plantest.Change(w, "v0", func(v *cluster.Volume) { v.Reports = map[string]cluster.VolumeReport{"n0": {}} })
		return testing.AllocsPerRun(1, func() { nextVolumes(old, w.Store.Snapshot(), false) })
	}

	if small, large := allocations(10), allocations(100); large > 1.2*small {
		t.Errorf("a report allocates %v times among 50 volumes and %v times among 500, want the same", small, large)
	}
}
