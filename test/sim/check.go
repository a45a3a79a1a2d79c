package sim

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/volume/homes"
)

// checker is a replica that applies every entry as it commits, and checks the invariants after each.
type checker struct {
	world   *world
	store   *store.Store
	watcher *store.Watcher
	// lastChange is the index of the last entry that was about more than alerts.
	lastChange uint64
	// roundIndex is the log's last index at the start of the leader's latest planning round.
	roundIndex uint64
	// refusingSince holds when each move began to refuse leases, by move ID.
	refusingSince map[string]time.Time
	// succeeded and attempted hold the steps that have completed, and that were given a task.
	succeeded, attempted map[string]bool
	// approved holds the images that ordinary slots may get in a run with canaries.
	approved map[string]bool
}

func newChecker(w *world) *checker {
	c := &checker{world: w, store: store.New(), refusingSince: map[string]time.Time{}}
	c.succeeded, c.attempted = map[string]bool{}, map[string]bool{}
	c.approved = map[string]bool{}
	c.watcher, _ = c.store.Watch()
	return c
}

func (ck *checker) apply(index uint64, entry []byte) *store.Result {
	before := ck.store.Snapshot()
	res := ck.store.Apply(index, entry)
	if res.Err != nil {
		ck.world.failf("%v", res.Err)
	}

	events, _ := ck.watcher.Take()
	isOther := func(e store.Event) bool { return e.Kind != cluster.KindAlert }
	if len(events) == 0 || slices.ContainsFunc(events, isOther) {
		ck.lastChange = index
	}

	after := ck.store.Snapshot()
	for _, e := range events {
		switch e.Kind {
		case cluster.KindTask:
			ck.checkTaskEvent(before, after, e)
		case cluster.KindNode:
			ck.checkNodeEvent(e)
		case cluster.KindService:
			ck.checkServiceEvent(before, e)
		case cluster.KindVolume:
			ck.checkVolumeEvent(e)
		}
	}

	ck.checkState(after)
	ck.world.checkTakenVIPs(after)
	return res
}

// changedSinceRound reports whether o changed too late for the latest planning round to have seen it.
func (ck *checker) changedSinceRound(o cluster.Object) bool {
	return o.GetMeta().Version.Index > ck.roundIndex || *o.GetStateVersion() > ck.roundIndex
}

// checkTaskEvent checks the creation, update or deletion of a task.
func (ck *checker) checkTaskEvent(before, after *store.Snapshot, e store.Event) {
	old, _ := e.Old.(*cluster.Task)
	t, _ := e.New.(*cluster.Task)
	w := ck.world
	if t == nil {
		w.tracef("  - task %s", old.ID)
		if _, exists := store.Get[*cluster.Node](after, old.NodeID); exists && isPlaced(old) && !old.Ended() {
			w.failf("task %s was deleted while node %s may run it", old.ID, old.NodeID)
		}

		return
	}

	if t.IsSide() {
		ck.checkSideEvent(before, after, old, t)
		return
	}

	if old == nil {
		ck.checkStepsHaveRun(t)
		ck.checkApproved(t)
		w.tracef("  + task %s of %s.%s, desired %s, %s",
			t.ID, t.ServiceID, slotName(t), t.DesiredState, t.Spec.ContainerSpec.Image)
		if svc, ok := store.Get[*cluster.Service](after, t.ServiceID); ok {
			if !w.opts.Volumes { // a move stops tasks outside of an update's pace
				ck.checkParallelism(before, after, svc, t)
			}
			ck.checkOrder(before, svc, t)
			ck.checkNewTask(before, svc, t)
		}

		ck.checkPlacement(after, t)
		return
	}

	// A late entry may take a task back although its node has become ready.
	n, exists := store.Get[*cluster.Node](before, t.NodeID)
	away := []swarm.NodeState{swarm.NodeStateDown, swarm.NodeStateDisconnected} // under a lease, both count as down
	wasDown := exists && slices.Contains(away, n.Status.State) || w.opts.Late
	takenBack := wasDown && old.DesiredState == swarm.TaskStateShutdown && t.WantsToRun()
	if cluster.StateBefore(t.DesiredState, old.DesiredState) && !takenBack {
		w.failf("the desired state of task %s went back from %s to %s", t.ID, old.DesiredState, t.DesiredState)
	}

	if cluster.StateBefore(t.Status.State, old.Status.State) {
		w.failf("the state of task %s went back from %s to %s", t.ID, old.Status.State, t.Status.State)
	}

	if old.NodeID != "" && t.NodeID != old.NodeID {
		w.failf("task %s moved from node %s to %s", t.ID, old.NodeID, t.NodeID)
	}

	if old.DesiredState != t.DesiredState {
		w.tracef("  ~ task %s of %s.%s: desired %s, was %s (%s)",
			t.ID, t.ServiceID, slotName(t), t.DesiredState, old.DesiredState, t.Status.State)
	}

	if !old.Moving && t.Moving {
		w.tracef("  ~ task %s of %s.%s: moves", t.ID, t.ServiceID, slotName(t))
		ck.checkMove(after, t)
	}

	if !isPlaced(old) {
		ck.checkPlacement(after, t)
	}

	if old.WantsToRun() && !t.WantsToRun() && !old.Ended() {
		ck.checkStop(before, after, t)
	}
}

// checkPlacement checks that a newly placed task may run on its node.
func (ck *checker) checkPlacement(snap *store.Snapshot, t *cluster.Task) {
	if !isPlaced(t) || t.Ended() {
		return
	}

	ck.world.tracef("  ~ task %s of %s.%s: on node %s", t.ID, t.ServiceID, slotName(t), t.NodeID)
	if ck.world.opts.Late {
		return
	}

	ck.checkTotal(snap, t)
	n, ok := store.Get[*cluster.Node](snap, t.NodeID)
	if !ok || ck.changedSinceRound(n) {
		return
	}

	if !nodeSchedulable(n) {
		ck.world.failf("task %s was placed on node %s, which is %s and %s",
			t.ID, n.ID, n.Status.State, n.Spec.Availability)
	}

	for _, e := range t.Spec.Placement.Constraints {
		if c, err := cluster.ParseConstraint(e); err != nil || !c.Match(n) {
			ck.world.failf("task %s was placed on node %s against %s", t.ID, n.ID, e)
		}
	}

	var replicas uint64
	for o := range snap.TasksByNode(n.ID) {
		old := snap.PredecessorOf(o)
		sharesPlace := old != nil && old.NodeID == n.ID && old.WantsToRun() // the two count as one
		if o.ServiceID == t.ServiceID && !o.IsSide() && isPlaced(o) && o.WantsToRun() && !o.Ended() && !sharesPlace {
			replicas++
		}
	}

	if limit := t.Spec.Placement.MaxReplicas; limit > 0 && replicas > limit {
		ck.world.failf("node %s runs %d tasks of service %s, at most %d", n.ID, replicas, t.ServiceID, limit)
	}
}

// checkStop checks that there was a reason to stop a live task.
func (ck *checker) checkStop(snap, after *store.Snapshot, t *cluster.Task) {
	svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
	if !ok || ck.changedSinceRound(svc) || ck.world.opts.Late || homes.StopsForMove(snap, t) {
		return
	}

	if t.IsProbe { // it never serves, and makes way for the real task
		return
	}
	if m := homes.FindMeeting(snap, svc); m != nil && m.Node != t.NodeID {
		return
	}
	if t.IsCanary() {
		ck.checkCanaryStop(snap, svc, t)
		return
	}

	svc, hasTemplate := svc.InForce()
	if !hasTemplate || stoppedByStep(snap, t) {
		return
	}

	if n, ok := store.Get[*cluster.Node](snap, t.NodeID); t.NodeID != "" {
		if !ok || ck.changedSinceRound(n) || nodeEvictsTasks(n) {
			return
		}
	}

	n, ok := store.Get[*cluster.Node](snap, t.NodeID)
	if ok && (!satisfiesTask(n, t) || t.Global && !satisfiesConstraints(n, svc.Spec.TaskTemplate.Placement)) {
		return
	}

	if svc.Spec.Mode.Replicated != nil {
		slots := map[int]bool{}
		for o := range snap.TasksByService(svc.ID) {
			if o.DesiredState != swarm.TaskStateRemove && !o.IsCanary() {
				slots[o.Slot] = true
			}
		}

		if uint64(len(slots)) > svc.Replicas() && t.DesiredState == swarm.TaskStateRemove {
			return
		}
	}

	if c, ok := store.Get[*cluster.Claim](after, t.SlotClaim()); ok && !isPlaced(t) {
		if owner := taskOf(snap, c.Owner); owner != nil && snap.IsStranded(owner) {
			return // its predecessor was taken back
		}
	}

	if svc.JobStatus != nil && stoppedByJob(snap, svc, t) {
		return
	}
	if stoppedByMove(after, svc, t) || ck.stoppedByUpdate(snap, after, svc, t) {
		return
	}

	ck.world.failf("task %s of %s.%s was stopped (desired %s) without a reason",
		t.ID, t.ServiceID, slotName(t), t.DesiredState)
}

// checkNodeEvent checks that a node is not marked down too early.
func (ck *checker) checkNodeEvent(e store.Event) {
	old, _ := e.Old.(*cluster.Node)
	n, _ := e.New.(*cluster.Node)
	if n == nil || old != nil && old.Status.State == n.Status.State {
		return
	}

	ck.world.tracef("  ~ node %s is %s", n.ID, n.Status.State)
	a := ck.world.agents[n.ID]
	if n.Status.State != swarm.NodeStateDown || a == nil {
		return
	}

	ck.world.stats.Downs++
	silent := ck.world.leader.store.Now().Sub(a.lastContact)
	_, heard := ck.world.leader.LastHeard(n.ID)
	excused := ck.world.opts.Late || ck.world.opts.ClockJump && !heard // a new node's time counts from a date
	if silent < liveness.HeartbeatTimeout(liveness.DefaultPeriod) && !excused {
		ck.world.failf("node %s was declared down after %v", n.ID, silent)
	}
}

// checkState checks the invariants of every snapshot: slots, addresses, ports and GPUs have one owner, and no node is
// overcommitted.
func (ck *checker) checkState(snap *store.Snapshot) {
	w := ck.world
	slots := map[string]string{}
	addrs := map[string]string{}
	used := map[string]int64{}
	onPort := map[string]string{}
	gpus := map[string]string{}
	for t := range store.List[*cluster.Task](snap) {
		if t.WantsToRun() && !(t.JobIteration != nil && t.Ended()) {
			k := t.SlotClaim()
			if other := slots[k]; other != "" && !mayShareSlot(snap, t, taskOf(snap, other)) {
				w.failf("tasks %s and %s both hold slot %s.%s", other, t.ID, t.ServiceID, slotName(t))
			}

			slots[k] = t.ID
		}

		if t.Ended() {
			continue
		}

		takesRoom := isPlaced(t) && !needsNoRoom(snap, t)
		if takesRoom && t.Spec.Resources != nil && t.Spec.Resources.Reservations != nil {
			used[t.NodeID] += t.Spec.Resources.Reservations.NanoCPUs
			for _, r := range t.GenericResources {
				gpu := t.NodeID + "/" + r.NamedResourceSpec.Value
				if other := gpus[gpu]; other != "" && !w.opts.Late {
					w.failf("tasks %s and %s share gpu %s", other, t.ID, gpu)
				}

				gpus[gpu] = t.ID
			}
		}

		for _, p := range t.HostPorts {
			port := fmt.Sprint(t.NodeID, " ", p.Protocol, p.PublishedPort)
			if other := onPort[port]; takesRoom && other != "" && !w.opts.Late {
				w.failf("tasks %s and %s share a host port: %s", other, t.ID, port)
			}

			if takesRoom {
				onPort[port] = t.ID
			}
		}

		for _, a := range t.NetworksAttachments {
			if _, exists := store.Get[*cluster.Network](snap, a.Network.ID); !exists && !t.WantsToRun() {
				continue // nothing can get an address on a removed network
			}

			for _, p := range a.Addresses {
				addr := p.Addr()
				if other := addrs[addr.String()]; other != "" && !takeTurnsWithVIP(t, taskOf(snap, other)) {
					w.failf("tasks %s and %s share address %s", other, t.ID, addr)
				}

				addrs[addr.String()] = t.ID
				c, ok := store.Get[*cluster.Claim](snap, cluster.ClaimAddr(a.Network.ID, addr))
				if !ok || c.Owner != addressOwner(snap, t, a.Network.ID) || c.ReleasedAt != 0 {
					w.failf("task %s has address %s without its claim: %+v", t.ID, addr, c)
				}
			}
		}
	}

	indexes := map[uint16]string{}
	for n := range store.List[*cluster.Node](snap) {
		if !w.opts.Late && used[n.ID] > n.Description.Resources.NanoCPUs {
			w.failf("node %s has %d billionths of a CPU reserved of %d",
				n.ID, used[n.ID], n.Description.Resources.NanoCPUs)
		}

		if n.Index != 0 {
			if other := indexes[n.Index]; other != "" {
				w.failf("nodes %s and %s share number %d", other, n.ID, n.Index)
			}

			indexes[n.Index] = n.ID
		}

		if n.IngressAddr.IsValid() {
			if other := addrs[n.IngressAddr.String()]; other != "" {
				w.failf("node %s and %s share address %s", n.ID, other, n.IngressAddr)
			}

			addrs[n.IngressAddr.String()] = n.ID
		}
	}

	ports := map[string]string{}
	for s := range store.List[*cluster.Service](snap) {
		w.checkJob(snap, s)
		for _, p := range s.Endpoint.Ports {
			// An update releases a closed port at once, so that the same deploy can give it to another service. The
			// address planner then takes the port from the endpoint.
			isSame := func(other swarm.PortConfig) bool { return other.PublishedPort == p.PublishedPort }
			isClosed := slices.ContainsFunc(s.Endpoint.Spec.Ports, isSame) &&
				!slices.ContainsFunc(cluster.PortsOf(&s.Spec), isSame)
			if isClosed || p.PublishMode == swarm.PortConfigPublishModeHost {
				continue
			}

			k := cluster.ClaimPort(string(p.Protocol), p.PublishedPort)
			if other := ports[k]; other != "" {
				w.failf("services %s and %s share %s", other, s.ID, k)
			}

			ports[k] = s.ID
			if c, ok := store.Get[*cluster.Claim](snap, k); !ok || c.Owner != s.ID {
				w.failf("service %s has %s without its claim: %+v", s.ID, k, c)
			}
		}
	}

	for _, a := range w.sortedAgents() {
		w.checkRoutes(a)
	}
}

// checkRoutes checks that a ready node routes no address to its former task once another task owns it. A node that
// has just reconnected is exempt until it has synced.
func (w *world) checkRoutes(a *agent) {
	snap := w.snapshot()
	n, ok := store.Get[*cluster.Node](snap, a.id)
	if !ok || !nodeReady(n) || !a.synced {
		return
	}

	for addr, task := range a.routes {
		for _, network := range []string{ingressID, overlayID} {
			c, ok := store.Get[*cluster.Claim](snap, cluster.ClaimAddr(network, netip.MustParseAddr(addr)))
			if ok && c.Owner != task {
				w.failf("address %s is %s's and node %s routes it to %s", addr, c.Owner, a.id, task)
			}
		}
	}
}

// checkContainers checks that a starting container shares neither its host port nor its address with a running one.
func (w *world) checkContainers(a *agent, task *localTask) {
	for _, o := range a.tasks {
		if o != task && o.running() && task.port != "" && o.port == task.port && !w.opts.Late {
			w.failf("containers of tasks %s and %s on %s both publish %s", task.id, o.id, a.id, task.port)
		}
	}

	if task.addr == "" {
		return
	}

	for _, b := range w.sortedAgents() {
		for _, o := range b.tasks {
			if o != task && o.running() && o.addr == task.addr && b.alive && !w.hasLostVIP(o) && !w.hasLostVIP(task) {
				w.failf("containers of tasks %s on %s and %s on %s run with address %s",
					task.id, a.id, o.id, b.id, task.addr)
			}
		}
	}
}

// snapshotDigest hashes all records. Replicas must agree whether they proposed an entry or decoded it.
func snapshotDigest(s *store.Snapshot) [sha256.Size]byte {
	h := sha256.New()
	if err := s.Persist(h); err != nil {
		panic(err) // writes to a hash never fail
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// checkHistory checks that no slot keeps more terminal tasks than the history limit. Exempt are the task that marks a
// slot as finished, and the attempts that the restart policy counts.
func (w *world) checkHistory(snap *store.Snapshot, s *cluster.Service) {
	limit := uint64(5)
	if n := snap.Swarm().Spec.Orchestration.TaskHistoryRetentionLimit; n != nil {
		limit = uint64(*n)
	}

	if isUpdating(s) {
		limit = max(limit, 1) // an update counts the slots whose tasks failed
	}

	if rp := s.Spec.TaskTemplate.RestartPolicy; rp != nil && rp.MaxAttempts != nil {
		limit = max(limit, *rp.MaxAttempts+1)
	}

	if s.RunWaits() {
		limit++ // a task that completed late is kept until the next run takes its slot
	}

	ended := map[string]uint64{}
	for t := range snap.TasksByService(s.ID) {
		if t.Ended() {
			ended[t.SlotClaim()]++
		}
	}

	for _, n := range slices.Sorted(maps.Keys(ended)) {
		if have := ended[n]; have > limit+1 {
			w.failf("%s has %d ended tasks, the limit is %d", n, have, limit)
		}
	}
}
