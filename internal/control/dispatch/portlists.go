package dispatch

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/network"
)

// portListTracker holds what a session has told its node about the ports that are not on the mesh. Their lists come
// from the same snapshot as the tasks, so that no port opens before its list.
type portListTracker struct {
	byTask map[string][]network.PortList // the node's tasks with host-mode ports
	sent   []network.PortList
}

// admitTask returns the task as the session's node is to get it, and notes its host-mode ports.
func (sess *session) admitTask(v *view, t *cluster.Task) *cluster.Task {
	t = withoutProvisionalStop(v.snap, t)
	if len(t.HostPorts) > 0 {
		if sess.lists.byTask == nil {
			sess.lists.byTask = map[string][]network.PortList{}
		}

		sess.lists.byTask[t.ID] = hostPortLists(v.snap, t, sess.lists.byTask[t.ID])
	}

	return t
}

// hostPortLists returns the lists of a task's host-mode ports. They follow its service while that has the same ports.
// A task that is left over from an update or a removal keeps the lists that it had.
func hostPortLists(snap *store.Snapshot, t *cluster.Task, had []network.PortList) []network.PortList {
	s, exists := store.Get[*cluster.Service](snap, t.ServiceID)
	if exists && slices.Equal(t.HostPorts, cluster.HostPorts(s.Spec.EndpointSpec)) {
		return listsByLabels(t, s.Spec.Labels)
	}

	lists := had
	if exists {
		lists = slices.Concat(listsByLabels(t, s.Spec.Labels), had)
		if s.PreviousSpec != nil {
			lists = append(lists, listsByLabels(t, s.PreviousSpec.Labels)...)
		}
	}
	return firstOfEachPort(slices.Concat(lists, listsByLabels(t, t.Labels)))
}

func listsByLabels(t *cluster.Task, labels map[string]string) (lists []network.PortList) {
	if !cluster.HasPortLists(labels) {
		return nil
	}

	publishing, _ := cluster.PortPublishingOf(labels) // validated with the spec
	for _, port := range t.NodePorts() {
		if from := publishing.SourcesOf(port.Config()); from != reach.Anyone {
			lists = append(lists, network.PortList{Port: port, From: from})
		}
	}
	return lists
}

// firstOfEachPort sorts the lists, and keeps one for each port.
func firstOfEachPort(lists []network.PortList) []network.PortList {
	compare := func(a, b network.PortList) int {
		return cmp.Or(a.Port.Compare(b.Port), order.FalseFirst(a.IsListener, b.IsListener))
	}

	slices.SortStableFunc(lists, compare)
	return slices.CompactFunc(lists, func(a, b network.PortList) bool { return compare(a, b) == 0 })
}

// listenerLists returns the lists of the edge and the console, if the node serves them.
func listenerLists(v *view, nodeID string) (lists []network.PortList) {
	add := func(from reach.Sources, ports ...cluster.HostPort) {
		for _, port := range ports {
			lists = append(lists, network.PortList{Port: port, From: from, IsListener: true})
		}
	}

	if v.edge.nodes[nodeID] && v.edge.from != reach.Anyone {
		add(v.edge.from, cluster.EdgePorts()...)
	}

	if c := v.snap.Console(); c != nil && c.Spec.From != reach.Anyone {
		n, ok := store.Get[*cluster.Node](v.snap, nodeID)
		if ok && (n.Spec.Role == swarm.NodeRoleManager || n.ManagerStatus != nil) {
			add(c.Spec.From, cluster.HostPort{Protocol: "tcp", Port: uint32(c.Spec.Port)})
		}
	}

	return lists
}

// addPortListChange adds any change of the lists of the node's own ports to f, and marks it as sent.
func (sess *session) addPortListChange(v *view, f *protocol.Frame) {
	lists := listenerLists(v, sess.node)
	for _, id := range slices.Sorted(maps.Keys(sess.lists.byTask)) {
		if t, ok := store.Get[*cluster.Task](v.snap, id); ok && !t.Ended() {
			lists = append(lists, sess.lists.byTask[id]...)
		} else {
			delete(sess.lists.byTask, id)
		}
	}

	lists = firstOfEachPort(lists)
	if !slices.Equal(lists, sess.lists.sent) {
		f.PortLists = &protocol.PortLists{Lists: lists}
		sess.lists.sent = lists
	}
}

// notifyPortListsLocked wakes the sessions whose lists an event may have changed. The caller must hold s.mu.
func (s *Server) notifyPortListsLocked(snap *store.Snapshot, e store.Event) {
	if e.Kind == cluster.KindEdge || e.Kind == cluster.KindConsole {
		for _, sess := range s.sessions {
			sess.notify()
		}
	}

	before, existed := e.Old.(*cluster.Service)
	after, exists := e.New.(*cluster.Service)
	if !existed || !exists || before.Version == after.Version ||
		!cluster.HasPortLists(before.Spec.Labels) && !cluster.HasPortLists(after.Spec.Labels) {
		return
	}

	for t := range snap.TasksByService(e.ID) {
		if sess := s.sessions[t.NodeID]; sess != nil && len(t.HostPorts) > 0 {
			sess.markDirtyLocked(t.ID)
		}
	}
}
