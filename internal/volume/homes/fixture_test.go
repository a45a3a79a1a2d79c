package homes_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

// world holds records that a test writes by hand. No planner runs.
type world struct{ *plantest.Swarm }

type (
	serviceOption = func(*cluster.Service)
	volumeOption  = func(*cluster.Volume)
)

// newWorld returns a swarm of the nodes a, b and c, with a service db of the stack shop that mounts the volume data.
func newWorld(t *testing.T) world {
	w := world{plantest.New(t)}
	w.Put(&cluster.Swarm{Level: cluster.Level})
	for _, id := range []string{"a", "b", "c"} {
		w.Node(id, func(n *cluster.Node) { n.Level, n.Description.Hostname = cluster.Level, id })
	}

	w.deploy("db")
	return w
}

func (w world) snapshot() *store.Snapshot { return w.Store.Snapshot() }

// deploy adds a service like db.
func (w world) deploy(name string, options ...serviceOption) {
	follow := func(s *cluster.Service) { s.DefaultData = cluster.DataFollow }
	w.Service(name, 1, append([]serviceOption{follow, inStack("shop"), mountVolumes("data")}, options...)...)
}

func (w world) update(service string, change serviceOption) {
	plantest.Change(w.Swarm, service, change)
}

func inStack(name string) serviceOption {
	return func(s *cluster.Service) { s.Spec.Labels = map[string]string{cluster.LabelStack: name} }
}

func mountVolumes(names ...string) serviceOption {
	return func(s *cluster.Service) {
		c := s.Spec.TaskTemplate.ContainerSpec
		c.Mounts = nil
		for _, name := range names {
			c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: name, Target: "/" + name})
		}
	}
}

func constraint(expr string) serviceOption {
	return func(s *cluster.Service) {
		s.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{expr}}
	}
}

func (w world) changeNode(id string, change func(*cluster.Node)) {
	plantest.Change(w.Swarm, id, change)
}

func (w world) setDown(id string) {
	w.changeNode(id, func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
}

func (w world) setAvailability(id string, a swarm.NodeAvailability) {
	w.changeNode(id, func(n *cluster.Node) { n.Spec.Availability = a })
}

func (w world) drain(id string) { w.setAvailability(id, swarm.NodeAvailabilityDrain) }

func (w world) removeNode(id string) {
	w.Helper()
	change := store.Delete(plantest.Get[*cluster.Node](w.Swarm, id))
	if _, _, err := w.Store.Propose(w.Context(), []store.Group{{Changes: []store.Change{change}}}); err != nil {
		w.Fatal(err)
	}
}

// record adds the record of a volume of the stack shop, with the ID HOME:NAME.
func (w world) record(home, name string, options ...volumeOption) {
	v := &cluster.Volume{
		ID:      home + ":" + name,
		Name:    name,
		Home:    home,
		Epoch:   1,
		Owners:  []string{"stack shop"},
		Reports: map[string]cluster.VolumeReport{},
	}
	for _, o := range options {
		o(v)
	}

	w.Put(v)
}

func (w world) volume(id string) *cluster.Volume { return plantest.Get[*cluster.Volume](w.Swarm, id) }

func (w world) changeVolume(id string, options ...volumeOption) {
	for _, o := range options {
		plantest.Change(w.Swarm, id, func(v *cluster.Volume) {
			if v.Reports == nil {
				v.Reports = map[string]cluster.VolumeReport{}
			}
			o(v)
		})
	}
}

// longAgo is when the slots were bound, which is before any task of a test was created.
var longAgo = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

func usedBy(service string, slot int) volumeOption {
	return func(v *cluster.Volume) {
		v.Users = append(v.Users, cluster.VolumeUser{Service: service, Slot: slot, At: longAgo})
	}
}

func lastUsedOnDay(day int) volumeOption {
	return func(v *cluster.Volume) { v.UsedAt = longAgo.AddDate(0, 0, day) }
}

func homeReports(r cluster.VolumeReport) volumeOption {
	return func(v *cluster.Volume) {
		r.Epoch = v.Epoch
		v.Reports[v.Home] = r
	}
}

func copiedTo(node string, at time.Time) volumeOption {
	return func(v *cluster.Volume) {
		v.Settings.Copies++
		v.CopyOn = append(v.CopyOn, node)
		v.Reports[node] = cluster.VolumeReport{Epoch: v.Epoch, CopyEpoch: v.Epoch, CopiedAt: at}
	}
}

func movingTo(node string, step cluster.MoveStep) volumeOption {
	return func(v *cluster.Volume) {
		v.Moving = &cluster.VolumeMove{ID: "move", To: node, Source: cluster.SourceHome, Step: step}
	}
}

var (
	removed  = homeReports(cluster.VolumeReport{Missing: true})
	vanished = homeReports(cluster.VolumeReport{Missing: true, Vanished: true})
	external = homeReports(cluster.VolumeReport{External: true})
)

func backedUp(v *cluster.Volume) { v.Settings.Backup.Place = "offsite" }
func stuck(v *cluster.Volume)    { v.Stuck = "no node has room" }

// nextTask returns a task that is neither stored nor placed.
func (w world) nextTask(service string, slot int) *cluster.Task {
	return homes.NextTask(plantest.Get[*cluster.Service](w.Swarm, service), slot)
}

// run stores a task that runs on the node, or is pending if that is "", and returns its ID.
func (w world) run(service string, slot int, node string, changes ...func(*cluster.Task)) string {
	t := w.nextTask(service, slot)
	t.ID, t.NodeID = w.NewID(), node
	t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStatePending
	if node != "" {
		t.Status.State, t.RunningAt = swarm.TaskStateRunning, w.Now
	}
	for _, change := range changes {
		change(t)
	}

	w.Put(t)
	return t.ID
}

func starting(t *cluster.Task) { t.Status.State, t.RunningAt = swarm.TaskStateStarting, time.Time{} }
func marked(t *cluster.Task)   { t.Data = cluster.DataRecorded }

func ended(t *cluster.Task) {
	t.DesiredState, t.Status.State = swarm.TaskStateShutdown, swarm.TaskStateShutdown
}

// refs returns the volumes as HOME:NAME.
func refs(volumes []*cluster.Volume) (list []string) {
	for _, v := range volumes {
		list = append(list, v.Home+":"+v.Name)
	}
	return list
}
