package homes

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/order"
)

// PlannedServices returns a stack's services and, without IDs, those that its rollout has yet to create.
func PlannedServices(snap *store.Snapshot, stack string) []*cluster.Service {
	if stack == "" {
		return nil
	}

	services := snap.StackServices(stack)
	s, ok := store.Get[*cluster.Stack](snap, stack)
	if !ok || !s.IsRollingOut() {
		return services
	}

	for _, c := range s.Rollout.Changes {
		if _, exists := snap.ServiceByName(c.Name); !exists && c.Spec != nil {
			planned := &cluster.Service{DefaultData: cluster.DataFollow}
			planned.Spec = *c.Spec
			services = append(services, planned)
		}
	}
	return services
}

// Companions returns the [PlannedServices] that share the service's [cluster.LabelTogether], itself included.
func Companions(snap *store.Snapshot, svc *cluster.Service) []*cluster.Service {
	name := svc.Spec.Labels[cluster.LabelTogether]
	if name == "" {
		return nil
	}

	return slices.DeleteFunc(PlannedServices(snap, svc.Spec.Labels[cluster.LabelStack]), func(s *cluster.Service) bool {
		return s.Spec.Labels[cluster.LabelTogether] != name
	})
}

// Meeting says where companions belong: with their data or, if they have none, with the oldest of their tasks.
type Meeting struct {
	Services []*cluster.Service
	// Volumes holds their data. The others have to come to the first.
	Volumes []*cluster.Volume
	// Node is "" while any node will do that [Meeting.Admits].
	Node string

	snap *store.Snapshot
}

// FindMeeting returns the meeting of a service's [Companions], or nil if it has none.
func FindMeeting(snap *store.Snapshot, svc *cluster.Service) *Meeting {
	services := Companions(snap, svc)
	if len(services) == 0 {
		return nil
	}

	m := &Meeting{Services: services, snap: snap}
	m.addUnadopted()
	for v := range store.List[*cluster.Volume](snap) {
		follows := func(s *cluster.Service) bool { return s.FollowsData(snap.Swarm()) && MountsVolume(s, v) }
		if HoldsData(v) && slices.ContainsFunc(services, follows) && !IsScaledAway(snap, v) && len(v.Users) > 0 {
			m.Volumes = append(m.Volumes, v)
		}
	}

	magnitude := func(v *cluster.Volume) int { return bits.Len64(uint64(v.HomeReport().Size) >> 26) }
	slices.SortStableFunc(m.Volumes, func(a, b *cluster.Volume) int { // the hardest to move comes first
		return cmp.Or(order.TrueFirst(cluster.IsAnchor(a.Name), cluster.IsAnchor(b.Name)),
			order.TrueFirst(a.ID == "", b.ID == ""),
			order.TrueFirst(m.Admits(a.Home), m.Admits(b.Home)), magnitude(b)-magnitude(a))
	})

	if len(m.Volumes) > 0 {
		m.Node = m.Volumes[0].Home
	} else if t := m.findOldestTask(); t != nil {
		m.Node = t.NodeID
	} else {
		m.Node = m.findUntakenHome()
	}
	return m
}

// addUnadopted adds, without IDs, the data that a task can adopt only once its donor has come; see [FindUnadopted].
func (m *Meeting) addUnadopted() {
	for _, s := range m.Services {
		if s.ID == "" || len(cluster.Donors(&s.Spec.TaskTemplate)) == 0 {
			continue
		}

		for t := range m.snap.TasksByService(s.ID) {
			if !IsLive(t) || !Follows(m.snap, t) {
				continue
			}
			if v := FindUnadopted(m.snap, t); v != nil && v.Home == t.NodeID {
				m.Volumes = append(m.Volumes, v)
			}
		}
	}
}

// findUntakenHome returns where a companion's first task will go for its data, so that no other starts elsewhere.
func (m *Meeting) findUntakenHome() string {
	for _, s := range m.Services {
		if home := findUntakenHome(m.snap, s); m.Admits(home) {
			return home
		}
	}
	return ""
}

func (m *Meeting) findOldestTask() (oldest *cluster.Task) {
	for _, s := range m.Services {
		if s.ID == "" {
			continue
		}

		for t := range m.snap.TasksByService(s.ID) {
			if IsLive(t) && (oldest == nil || t.CreatedAt.Before(oldest.CreatedAt)) && m.Admits(t.NodeID) {
				oldest = t
			}
		}
	}
	return oldest
}

// Admits reports whether the node is up, and neither a drain nor the placement of a companion rules it out.
func (m *Meeting) Admits(nodeID string) bool {
	return IsUp(m.snap, nodeID) &&
		!slices.ContainsFunc(m.Services, func(s *cluster.Service) bool { return mustLeave(m.snap, s, nodeID) })
}

// Summons reports whether a task has to stop, so that the next can join its companions. One with data waits for the
// move of that instead. m may be nil.
func (m *Meeting) Summons(t *cluster.Task) bool {
	policy := cmp.Or(t.Spec.RestartPolicy, &swarm.RestartPolicy{})
	if m == nil || m.Node == t.NodeID || t.JobIteration != nil || policy.Condition == swarm.RestartPolicyConditionNone {
		return false
	}

	svc, _ := store.Get[*cluster.Service](m.snap, t.ServiceID)
	hasData := svc.FollowsData(m.snap.Swarm()) && slices.ContainsFunc(Names(NextTask(svc, t.Slot)), func(name string) bool {
		v, isRecorded := m.snap.VolumeAt(t.NodeID, name)
		return !isRecorded || HoldsData(v)
	})

	n, ok := m.snap.Node(m.Node)
	return ok && n.Spec.Availability != swarm.NodeAvailabilityPause && m.Admits(m.Node) && !hasData
}

// Keeps reports whether a task runs on while its companions' data is copied from a drained node. m may be nil.
func (m *Meeting) Keeps(t *cluster.Task) bool {
	return m != nil && m.Node == t.NodeID && len(m.Volumes) > 0 && t.Status.State == swarm.TaskStateRunning &&
		!slices.ContainsFunc(m.Volumes, func(v *cluster.Volume) bool { return v.Stuck != "" || v.Closed() })
}

// Narrow adds to the verdict for a task that it has to be with its companions, unless a folder holds it elsewhere.
func (m *Meeting) Narrow(verdict *Verdict) {
	holds := func(v *cluster.Volume) bool { return cluster.IsAnchor(v.Name) && v.ID != "" && v.Home != m.Node }
	if slices.ContainsFunc(verdict.Volumes, holds) {
		return
	}

	label := cluster.LabelTogether + "=" + m.Services[0].Spec.Labels[cluster.LabelTogether]
	verdict.Shared, verdict.Company = false, "it runs on one node with the other services that have "+label
	if m.Node != "" {
		verdict.Company += ", which is " + Hostname(m.snap, m.Node)
	}

	for n := range store.List[*cluster.Node](m.snap) {
		if m.Node != "" && n.ID != m.Node || !m.Admits(n.ID) {
			verdict.Avoid = append(verdict.Avoid, n.ID)
		}
	}

	switch {
	case verdict.Wait != "", len(m.Volumes) == 0:
	case !IsUp(m.snap, m.Node):
		verdict.Wait = fmt.Sprintf("%s: volume %s %s", verdict.Company, m.Volumes[0].Name, DescribeLoss(m.snap, m.Volumes[0]))
	case !m.Admits(m.Node):
		verdict.Wait = verdict.Company + " until their data has moved: see " + listVolumes
	case len(verdict.Volumes) > 0 && verdict.Volumes[0].Home != m.Node:
		verdict.Wait = verdict.Company + ", but " + Whereabouts(m.snap, verdict.Volumes[0]) + ": see shoal volume move"
	}
}

// addCompanions adds the tasks and volumes of a service's companions to the group.
func (g *Group) addCompanions(svc *cluster.Service) {
	isCompanion := func(s *cluster.Service) bool {
		return s != svc && s.Spec.Labels[cluster.LabelTogether] == svc.Spec.Labels[cluster.LabelTogether]
	}
	if slices.ContainsFunc(g.services, isCompanion) { // the first has brought them all
		return
	}

	for _, s := range Companions(g.homes.snap, svc) {
		if s.ID == "" {
			continue
		}

		g.Add(NextTask(s, 1))
		for t := range g.homes.snap.TasksByService(s.ID) {
			if wantsData(t) && (t.NodeID == "" || t.NodeID == g.Home()) {
				g.homes.Want(t)
				g.Add(t)
			}
		}
	}
}

// FindNeighbors looks at the services that share volumes with a task whose own are all new, directly or through each
// other. It returns them, and the node that has one of their volumes, if any. Starting there saves a move.
func (m *Map) FindNeighbors(t *cluster.Task) (services []*cluster.Service, home string) {
	names := Names(t)
	spreads := t.DataSlot() > 1 && !m.SharesFiles(m.serviceOf(t))
	if spreads || slices.ContainsFunc(names, func(name string) bool { return len(m.byName[name]) > 0 }) {
		return nil, ""
	}

	others := PlannedServices(m.snap, t.Labels[cluster.LabelStack])
	for i := 0; i < len(names); i++ {
		others = slices.DeleteFunc(others, func(s *cluster.Service) bool {
			own := Names(NextTask(s, 1))
			shares := slices.Contains(own, names[i]) && s.FollowsData(m.snap.Swarm())
			if shares {
				services, names = append(services, s), append(names, own...)
			}
			return shares
		})

		if volumes := m.byName[names[i]]; len(volumes) > 0 {
			home = cmp.Or(home, volumes[0].Home)
		}
	}
	return services, home
}
