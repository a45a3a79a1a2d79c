package placement

import (
	"cmp"
	"hash/fnv"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// A node on which maxFailures tasks of a service failed within failureWindow is chosen last. The values are Swarm's.
const (
	maxFailures   = 5
	failureWindow = 5 * time.Minute
)

// nodeSet tracks the nodes' free capacity during one plan, including the plan's own placements.
type nodeSet struct {
	snap     *store.Snapshot
	nodes    []nodeInfo                // sorted by ID
	services map[string]*serviceCounts // by service ID
	homes    *homes.Map                // loaded on first use
	meetings map[string]*homes.Meeting // by service ID
	fields   map[string]*field         // by their printed requirements
	// successors holds the tasks that wait for a predecessor, by the ID of that.
	successors map[string]*cluster.Task
	// hasZones is whether ready nodes are in several zones; nil until first use.
	hasZones *bool
	// placements counts the tasks placed so far.
	placements int
}

// serviceCounts counts a service's tasks by node ID. All placers of the service share it, so that each sees the
// others' placements.
type serviceCounts struct {
	active   map[string]int   // tasks that are meant to run and are not moving away
	leaving  map[string]int   // tasks that are moving away, or whose successor may go elsewhere
	failures map[string]int   // tasks that failed within failureWindow
	owners   map[int][]string // see ownersOf; nil until first use
}

// nodeInfo is a node and its free capacity.
type nodeInfo struct {
	*cluster.Node
	cpu       int64        // free, in billionths of a CPU
	memory    int64        // free, in bytes
	liveTasks int          // tasks that have not terminated
	hash      uint64       // of the node's ID
	details   *nodeDetails // loaded on first use
}

// nodeDetails holds the capacity that few tasks need and that takes a scan of the node's tasks to compute.
type nodeDetails struct {
	generic resourcePool
	ports   map[cluster.HostPort]bool // in use
}

func newNodeSet(snap *store.Snapshot) *nodeSet {
	set := &nodeSet{
		snap:       snap,
		nodes:      make([]nodeInfo, 0, snap.Count(cluster.KindNode)),
		services:   map[string]*serviceCounts{},
		meetings:   map[string]*homes.Meeting{},
		fields:     map[string]*field{},
		successors: map[string]*cluster.Task{},
	}
	for n := range store.List[*cluster.Node](snap) {
		h := fnv.New64a()
		h.Write([]byte(n.ID)) // a hash.Hash never fails
		set.nodes = append(set.nodes, nodeInfo{
			Node:   n,
			cpu:    n.Description.Resources.NanoCPUs,
			memory: n.Description.Resources.MemoryBytes,
			hash:   h.Sum64(),
		})
	}

	for l := range snap.Loads() {
		if info := set.findNode(l.NodeID); info != nil {
			info.cpu -= l.NanoCPUs
			info.memory -= l.MemoryBytes
			info.liveTasks = l.Tasks
			if l.Successors > 0 {
				set.shareRoomOn(info)
			}
		}
	}

	return set
}

// findNode returns the node with the given ID, or nil.
func (set *nodeSet) findNode(node string) *nodeInfo {
	i, ok := slices.BinarySearchFunc(set.nodes, node, func(info nodeInfo, id string) int {
		return cmp.Compare(info.ID, id)
	})
	if !ok {
		return nil
	}
	return &set.nodes[i]
}

// loadDetails returns a node's details, computing them on first use.
func (set *nodeSet) loadDetails(info *nodeInfo) *nodeDetails {
	if info.details == nil {
		info.details = &nodeDetails{
			generic: newResourcePool(info.Description.Resources.GenericResources),
			ports:   map[cluster.HostPort]bool{},
		}
		for t := range set.snap.TasksByNode(info.ID) {
			if t.OccupiesNode() {
				info.details.reservePorts(t)
				info.details.generic.subtract(t.GenericResources)
			}
		}
	}

	return info.details
}

func (d *nodeDetails) reservePorts(t *cluster.Task) {
	for _, p := range t.NodePorts() {
		d.ports[p] = true
	}
}

// reserveTask deducts a task's CPU, memory and host ports from the node's free capacity.
func (set *nodeSet) reserveTask(info *nodeInfo, t *cluster.Task) {
	if len(t.HostPorts) > 0 {
		set.loadDetails(info).reservePorts(t)
	}

	r := cluster.Reservations(&t.Spec)
	info.cpu -= r.NanoCPUs
	info.memory -= r.MemoryBytes
	info.liveTasks++
	set.placements++
}

// countTasks returns the task counts of a service, computing them on first use.
func (set *nodeSet) countTasks(id string, now time.Time) *serviceCounts {
	if c := set.services[id]; c != nil {
		return c
	}

	c := &serviceCounts{active: map[string]int{}, leaving: map[string]int{}, failures: map[string]int{}}
	set.services[id] = c
	for t := range set.snap.TasksByService(id) {
		set.noteSuccessor(t)
	}

	for t := range set.snap.TasksByService(id) {
		if !isPlaced(t) {
			continue
		}

		failed := t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateRejected
		isLive := t.WantsToRun() && !t.Ended()
		next := set.successors[t.ID]
		isLeaving := t.Moving || next != nil
		switch {
		case isLive && next != nil && isPlaced(next) && next.NodeID == t.NodeID: // the two count as one
		case isLive && isLeaving:
			c.leaving[t.NodeID]++
		case isLive:
			c.active[t.NodeID]++
		case failed && t.Status.Timestamp.After(now.Add(-failureWindow)):
			c.failures[t.NodeID]++
		}
	}

	return c
}
