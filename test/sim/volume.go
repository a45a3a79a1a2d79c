package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/volume/homes"
)

// dataService is a service of the stack in a run with [Options.Volumes].
type dataService struct {
	name     string
	replicas uint64
	volumes  []string
}

// dataServices have one volume of each name, so each name has exactly one valid history of writes.
var dataServices = []dataService{
	{"db", 1, []string{"db"}},
	{"web", 1, []string{"files"}},
	{"dump", 1, []string{"db", "files"}},
	{"proxy", 2, nil}, // a companion of web
	{"shard", 2, []string{"shard{{.Task.Slot}}"}},
}

// deployDataServices starts the stack before any fault, one service after another.
func (w *world) deployDataServices() {
	w.lastWrites = map[string]int{}
	for _, d := range dataServices {
		w.deployDataService(d, "")
		w.settle()
	}
}

// deployDataService creates a service or replaces its tasks. The constraint may be empty.
func (w *world) deployDataService(d dataService, constraint string) {
	spec := swarm.ServiceSpec{UpdateConfig: w.randomUpdateConfig()}
	spec.Name, spec.Labels = d.name, map[string]string{cluster.LabelStack: "shop"}
	spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &d.replicas}
	spec.TaskTemplate = swarm.TaskSpec{
		ContainerSpec: &swarm.ContainerSpec{Image: "hello:" + w.newID()},
		Placement:     &swarm.Placement{},
	}
	if d.name == "web" || d.name == "proxy" {
		spec.Labels[cluster.LabelTogether] = "proxy"
	}
	if w.opts.Compose {
		if d.name == "web" {
			d.replicas = 2 // they share their volume
		}
		spec.Labels[cluster.LabelCompatMode] = "compose"
		spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: overlayID}}
	}
	if constraint != "" {
		spec.TaskTemplate.Placement.Constraints = []string{constraint}
	}

	labels := map[string]string{cluster.LabelCopies: "1", cluster.LabelRecoverAfter: "30s"}
	for _, name := range d.volumes {
		m := mount.Mount{Type: mount.TypeVolume, Source: name, VolumeOptions: &mount.VolumeOptions{Labels: labels}}
		spec.TaskTemplate.ContainerSpec.Mounts = append(spec.TaskTemplate.ContainerSpec.Mounts, m)
	}

	w.update(fmt.Sprintf("deploy %s %q", d.name, constraint), func(tx *store.Tx) error {
		if w.opts.Hooks {
			spec.TaskTemplate.ContainerSpec.Labels = stepLabels(2)
			w.writeSpec(tx, spec, false)
			return nil
		}

		if old, ok := tx.ServiceByName(d.name); ok {
			s := old.Clone().(*cluster.Service)
			s.Spec = spec
			w.writePlainUpdate(tx, s, old, transition.Forward)
			return nil
		}

		s := &cluster.Service{DefaultData: cluster.DataFollow}
		s.ID, s.Spec = w.newID(), spec
		tx.Write(store.PutBoth(s.Clone()))
		return nil
	})
}

// runDataCommand runs one random command that makes data move. Without faults, it lifts all restrictions instead, so
// that every task must come to run.
func (w *world) runDataCommand() {
	agents := w.sortedAgents()
	if !w.faults {
		for _, a := range agents {
			w.setAvailability(a.id, swarm.NodeAvailabilityActive)
		}
		for _, d := range dataServices {
			w.deployDataService(d, "")
		}
		return
	}

	volumes := slices.Collect(store.List[*cluster.Volume](w.snapshot()))
	v := volumes[w.rng.IntN(len(volumes))]
	d := dataServices[w.rng.IntN(len(dataServices))]
	node := agents[w.rng.IntN(len(agents))]

	switch w.rng.IntN(10) {
	case 0:
		w.setAvailability(v.Home, swarm.NodeAvailabilityDrain)
	case 1:
		w.deployDataService(d, "node.id != "+v.Home)
	case 2:
		w.deployDataService(d, "")
	case 3:
		if s, ok := w.snapshot().ServiceByName(d.name); ok {
			w.removeService(s.ID)
		}
	case 4:
		w.moveVolume(v.ID, node.id)
	case 5:
		w.cutOffHome(w.agents[v.Home])
	default:
		w.setAvailability(node.id, swarm.NodeAvailabilityActive)
		w.reviveNode(node)
	}
}

// moveVolume requests a move without any check of the target, which leaves all of them to the planner.
func (w *world) moveVolume(id, node string) {
	w.update("volume move "+id+" "+node, func(tx *store.Tx) error {
		v, _ := store.Get[*cluster.Volume](tx.Snapshot, id)
		g := homes.Load(tx.Snapshot).GroupOf(v)
		if err := g.CheckIdle(); err != nil || v.Home == node {
			return err
		}

		move := cluster.VolumeMove{ID: w.newID(), To: node, Source: cluster.SourceHome}
		move.Requested = true
		for _, c := range g.Begin(move) {
			tx.Write(c)
		}
		return nil
	})
}

// cutOffHome disconnects a node for about as long as a recovery takes, so that its return races with the commit.
func (w *world) cutOffHome(home *agent) {
	w.tracef("%s is cut off for long", home.id)
	home.connected = false
	for range 18 + w.rng.IntN(12) {
		w.sleepMillis(2000)
		for _, a := range w.sortedAgents() {
			a.step()
		}
		w.runPlanners()
	}

	w.reviveNode(home)
}

// RefusedFor implements [reconcile.LeaseObserver] with the highest value that the interface allows.
func (m *manager) RefusedFor(moveID string) time.Duration {
	return time.Since(m.world.checker.refusingSince[moveID])
}

// checkVolumeEvent notes the steps of a move. Only a recovery may take the data back to an earlier write.
func (ck *checker) checkVolumeEvent(e store.Event) {
	old, _ := e.Old.(*cluster.Volume)
	v, _ := e.New.(*cluster.Volume)
	w := ck.world
	if old == nil || v == nil || !w.opts.Volumes {
		return
	}

	if old.Version != v.Version {
		w.tracef("  ~ volume %s on %s, epoch %d, moving %+v %s", v.Name, v.Home, v.Epoch, v.Moving, v.Stuck)
	}
	if v.RefusesLease() && !old.RefusesLease() {
		ck.refusingSince[v.Moving.ID] = time.Now()
	}

	switch {
	case v.Epoch == old.Epoch:
	case v.LastMove.Source == cluster.SourceCopy:
		w.stats.Recovered++
		w.lastWrites[v.Name] = w.agents[v.Home].disk(v.Name).copy
	default:
		w.stats.Rehomed++
	}
}
