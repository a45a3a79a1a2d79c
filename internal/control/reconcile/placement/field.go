package placement

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// requirements is what a task asks of a node, whichever service it belongs to. Its printed form identifies it, so it
// must hold no pointers.
type requirements struct {
	cpuNeeded    int64            // in billionths of a CPU
	memoryNeeded int64            // in bytes
	generic      map[string]int64 // by kind
	ports        []cluster.HostPort
	plugins      []swarm.PluginDescription
	gpus         []string
	platforms    []swarm.Platform
	constraints  []string
	spread       []string // the labels of the spread preferences
	encrypted    bool     // the task uses an encrypted network
	denied       bool     // the swarm does not allow the task's privileges
	needsLevel   bool     // see needsCurrentLevel
}

// field holds the nodes as all tasks with the same requirements see them during one plan.
type field struct {
	requirements
	candidates   []*candidate    // the available nodes, sorted by ID
	excluded     [numFilters]int // number of nodes left out of candidates, by filter
	byLoad       []rankHeap      // see queueByLoad; nil until first use
	hasFullNodes bool
	rejections   map[replicaLimit]string // cached results of rejectionMessage
}

// replicaLimit is a service's limit of replicas per node, the only filter that differs between the placers of a field.
// It is zero for no limit.
type replicaLimit struct {
	service string
	limit   int
}

// candidate is a ready, active node of a field.
type candidate struct {
	*nodeInfo
	groups     []string // see spreadGroups
	tieBreaker uint64   // orders otherwise equal nodes
	// blocked is the first filter that rejects the node regardless of its load, or noFilter.
	blocked int
	// blockedOwn is the same for the node's own tasks, which a full disk does not keep away.
	blockedOwn int
}

// fieldFor returns the field of tasks like t, computing it on first use.
func (set *nodeSet) fieldFor(t *cluster.Task) *field {
	r := set.requirementsOf(t)
	key := fmt.Sprintf("%#v", r)
	if set.fields[key] == nil {
		// Seed the tie-breaker with the task's ID, so that no node is favored across plans.
		h := fnv.New64a()
		h.Write([]byte(t.ID))
		set.fields[key] = newField(set.nodes, r, h.Sum64()|1)
	}

	return set.fields[key]
}

func (set *nodeSet) requirementsOf(t *cluster.Task) requirements {
	reserved := cluster.Reservations(&t.Spec)
	r := requirements{
		cpuNeeded:    reserved.NanoCPUs,
		memoryNeeded: reserved.MemoryBytes,
		generic:      requestedAmounts(reserved.GenericResources),
		ports:        cluster.FixedHostPorts(t.HostPorts),
		plugins:      requiredPlugins(&t.Spec),
		gpus:         cluster.GPUsOf(&t.Spec),
		platforms:    set.snap.TaskPlatforms(&t.Spec),
		denied:       accessDenied(set.snap, t),
		needsLevel:   needsCurrentLevel(t),
	}

	networks := cluster.SwarmNetworkIDs(&t.Spec)
	for _, a := range t.NetworksAttachments { // includes the routing mesh
		networks = append(networks, a.Network.ID)
	}

	r.encrypted = slices.ContainsFunc(networks, func(id string) bool {
		n, ok := store.Get[*cluster.Network](set.snap, id)
		return ok && n.Encrypted()
	})

	if p := t.Spec.Placement; p != nil {
		r.constraints = p.Constraints
		for _, pref := range p.Preferences[:min(len(p.Preferences), cluster.MaxPreferences)] {
			if pref.Spread != nil {
				r.spread = append(r.spread, pref.Spread.SpreadDescriptor)
			}
		}
	}

	if len(r.spread) == 0 && !t.Global {
		r.spread = set.defaultSpread(t.ServiceID)
	}

	return r
}

// defaultSpread returns the preferences of a service that names none.
func (set *nodeSet) defaultSpread(serviceID string) []string {
	s, ok := store.Get[*cluster.Service](set.snap, serviceID)
	if !ok || !s.SpreadZones {
		return nil
	}

	if set.hasZones == nil {
		set.hasZones = new(s.SpreadsOverZones(store.List[*cluster.Node](set.snap)))
	}
	if !*set.hasZones {
		return nil
	}

	return []string{cluster.ZonePreference}
}

// newField evaluates the filters whose results cannot change during the plan. The seed must be odd.
func newField(nodes []nodeInfo, r requirements, seed uint64) *field {
	f := &field{requirements: r, rejections: map[replicaLimit]string{}}

	var constraints []cluster.Constraint
	valid := true
	for _, e := range r.constraints {
		c, err := cluster.ParseConstraint(e)
		valid = valid && err == nil
		constraints = append(constraints, c)
	}

	candidates := make([]candidate, len(nodes))
	f.candidates = make([]*candidate, 0, len(nodes))
	for i := range nodes {
		info := &nodes[i]
		active := info.Spec.Availability == swarm.NodeAvailabilityActive || info.Spec.Availability == ""
		if info.Status.State != swarm.NodeStateReady || !active {
			f.excluded[filterReady]++
			continue
		}

		cand := &candidates[i]
		cand.nodeInfo = info
		cand.blocked = noFilter
		cand.tieBreaker = (info.hash ^ seed) * seed
		switch {
		case r.denied:
			cand.blocked = filterAccess
		case r.needsLevel && info.Level < cluster.Level:
			cand.blocked = filterVersion
		case len(info.MissingGPUs(r.gpus)) > 0:
			cand.blocked = filterGPUs
		case len(missingPlugins(r.plugins, info.Node)) > 0:
			cand.blocked = filterPlugins
		case r.encrypted && !info.Encryption.Available():
			cand.blocked = filterEncryption
		case !valid || slices.ContainsFunc(constraints, func(c cluster.Constraint) bool { return !c.Match(info.Node) }):
			cand.blocked = filterConstraints
		case !cluster.SupportsPlatform(r.platforms, info.Description.Platform):
			cand.blocked = filterPlatform
		}

		cand.blockedOwn = cand.blocked
		if info.DiskFull > 0 {
			cand.blocked = filterDisk
			f.hasFullNodes = true
		}

		cand.groups = f.spreadGroups(info.Node)
		f.candidates = append(f.candidates, cand)
	}

	return f
}

// spreadGroups returns the node's group for each spread preference. Each preference subdivides the groups of the
// previous one.
func (f *field) spreadGroups(n *cluster.Node) []string {
	var out []string
	path := ""
	for _, d := range f.spread {
		v, _ := cluster.NodeLabel(d, n)
		path += strconv.Quote(v)
		out = append(out, path)
	}
	return out
}
