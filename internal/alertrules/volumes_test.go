package alertrules

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/reconcile/plantest"
)

func TestVolumeRules(t *testing.T) {
	f := &fixture{Swarm: plantest.New(t)}
	f.Put(&cluster.Swarm{Level: cluster.Level3}, &cluster.Volume{ID: "v", Name: "data", Home: "a"})
	f.Node("a", func(n *cluster.Node) { n.Level = cluster.Level3 })
	f.Node("b")
	f.Service("db", 0, func(s *cluster.Service) {
		s.DefaultData = cluster.DataFollow
		s.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data"}}
	})
	change := func(fn func(*cluster.Volume)) { plantest.Change(f.Swarm, "v", fn) }

	change(func(v *cluster.Volume) { v.Settings.Copies, v.Stuck = 1, "no room" })
	f.expect("volume-stuck: cannot leave host-a: no room", "volume-copies: has 0 of 1 copies")

	change(func(v *cluster.Volume) {
		v.Stuck, v.CopyOn = "", []string{"b"}
		aside := []cluster.AsideData{{Name: "data@1", Epoch: 1}}
		v.Reports = map[string]cluster.VolumeReport{"b": {CopyEpoch: 2, CopiedAt: f.Now, Aside: aside}}
		v.Former = []cluster.FormerHome{{Node: "b", Epoch: 1}}
	})
	f.expect()

	f.Now = f.Now.Add(time.Hour)
	f.expect("volume-copies: was last copied to host-b")

	change(func(v *cluster.Volume) {
		v.Home, v.Users = "gone", []cluster.VolumeUser{{Service: "db", Slot: 1}}
		v.Former[0].Lost = true
	})
	f.expect("volume-lost: was on gone", "volume-diverged: may lack writes that host-b kept as data@1")
}
