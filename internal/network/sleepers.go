package network

import (
	"cmp"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// This file lets a connection wait for a service that sleeps. A caller of such a service is a container on one of its
// networks that does not sleep with it. See docs/internals/design/sleep.md.

// Sleeper is a service that may sleep, on a network on which it has a possible caller.
type Sleeper struct {
	ServiceID, Stack string
	// Addrs are the service's addresses and those of its tasks, and Backends those that take new connections.
	Addrs    []netip.Addr `json:",omitempty"`
	Backends []netip.Addr `json:",omitempty"`
	// Nap tells one sleep from another, and is 0 while the service is awake. New TCP connections to Held wait.
	Nap  uint64       `json:",omitempty"`
	Held []netip.Addr `json:",omitempty"`
	// Former is the part of Addrs that a node has added; see [KeepFormerAddrs].
	Former []netip.Addr `json:"-"`
}

// Equal reports whether s and t are equal.
func (s Sleeper) Equal(t Sleeper) bool {
	return s.ServiceID == t.ServiceID && s.Stack == t.Stack && s.Nap == t.Nap && slices.Equal(s.Addrs, t.Addrs) &&
		slices.Equal(s.Backends, t.Backends) && slices.Equal(s.Held, t.Held) && slices.Equal(s.Former, t.Former)
}

// CallState is what a node's containers have with a [Sleeper] at one moment. The highest value that applies counts.
type CallState int

// The values of [CallState].
const (
	NoCall CallState = iota
	// CallOpen means that a TCP connection is established, even if it is idle.
	CallOpen
	// CallWaiting means that a TCP connection has had no answer yet.
	CallWaiting
	// CallUnknown means that the node cannot watch one of the callers.
	CallUnknown
)

func maySleep(s *cluster.Service) bool { return s.SleepRoute().Patience > 0 }

// addSleepers lists the sleepers of each network that have a possible caller there. It must follow addTask.
func (d *derivation) addSleepers(in Input) {
	var sleepers []*cluster.Service
	for _, s := range in.Services {
		if maySleep(s) {
			sleepers = append(sleepers, s)
		}
	}
	if len(sleepers) == 0 {
		return
	}

	slices.SortFunc(sleepers, compareServices)
	servicesOn, tasksOn := map[string][]*cluster.Service{}, map[string][]*cluster.Task{}
	for _, s := range sleepers {
		for _, id := range s.NetworkIDs() {
			servicesOn[id] = append(servicesOn[id], s)
		}
	}
	for _, t := range in.Tasks {
		for _, a := range t.NetworksAttachments {
			if _, hasNode := d.nodes[t.NodeID]; hasNode && !t.Ended() && servicesOn[a.Network.ID] != nil {
				tasksOn[a.Network.ID] = append(tasksOn[a.Network.ID], t)
			}
		}
	}

	for id, services := range servicesOn {
		if ob := d.networks[id]; ob != nil {
			d.addSleepersOn(ob, services, tasksOn[id])
		}
	}
}

func (d *derivation) addSleepersOn(ob *overlayBuilder, services []*cluster.Service, tasks []*cluster.Task) {
	tasksOf := map[string][]*cluster.Task{}
	for _, t := range tasks {
		tasksOf[t.ServiceID] = append(tasksOf[t.ServiceID], t)
	}

	sleepTogether := map[string]int{} // tasks, by stack
	for _, s := range services {
		sleepTogether[s.Spec.Labels[cluster.LabelStack]] += len(tasksOf[s.ID])
	}

	for _, s := range services {
		if sleepTogether[s.Spec.Labels[cluster.LabelStack]] == len(tasks) {
			continue
		}

		sleeper := ob.describeSleeper(s, tasksOf[s.ID])
		ob.overlay.Sleepers = append(ob.overlay.Sleepers, sleeper)
		if sleeper.Nap != 0 {
			d.addSleepingNames(ob, s, tasksOf[s.ID])
		}
	}
}

func (ob *overlayBuilder) describeSleeper(s *cluster.Service, tasks []*cluster.Task) Sleeper {
	route := s.SleepRoute()
	sleeper := Sleeper{ServiceID: s.ID, Stack: s.Spec.Labels[cluster.LabelStack], Nap: route.Nap}
	if !route.IsAsleep {
		sleeper.Backends = sortAddrs(slices.Clone(ob.running[s.ID]))
	}

	var ofTasks []netip.Addr
	for _, t := range tasks {
		ofTasks = ob.appendAddrs(ofTasks, t)
	}
	ofService := ob.listServiceAddrs(s)
	sleeper.Addrs = sortAddrs(slices.Concat(ofTasks, ofService))

	// One replica may start later than another, and a client may have resolved the name to either.
	for _, addr := range sleeper.Addrs {
		isBalanced := len(sleeper.Backends) > 0 && !slices.Contains(ofTasks, addr)
		if route.Nap != 0 && !isBalanced && !slices.Contains(sleeper.Backends, addr) {
			sleeper.Held = append(sleeper.Held, addr)
		}
	}
	return sleeper
}

// listServiceAddrs returns the VIPs and the fixed address of a service. One that is stopped has none, because waking
// its stack would not start it.
func (ob *overlayBuilder) listServiceAddrs(s *cluster.Service) (addrs []netip.Addr) {
	if s.Spec.Mode.Replicated != nil && s.Replicas() == 0 {
		return nil
	}

	for _, v := range s.Endpoint.VirtualIPs {
		if v.NetworkID == ob.overlay.ID && v.Addr.IsValid() {
			addrs = append(addrs, v.Addr.Addr())
		}
	}
	for _, attachment := range s.Networks() {
		if fixed := cluster.FixedAddress(attachment); attachment.Target == ob.overlay.ID && fixed.IsValid() {
			addrs = append(addrs, fixed)
		}
	}
	return addrs
}

func (ob *overlayBuilder) appendAddrs(addrs []netip.Addr, t *cluster.Task) []netip.Addr {
	for _, prefix := range t.Addresses(ob.overlay.ID) {
		addrs = append(addrs, prefix.Addr())
	}
	return addrs
}

func sortAddrs(addrs []netip.Addr) []netip.Addr {
	slices.SortFunc(addrs, netip.Addr.Compare)
	return slices.Compact(addrs)
}

// addSleepingNames lets names resolve to the tasks that wait for their start. Without an answer, a caller would fail
// before it could wake the stack.
func (d *derivation) addSleepingNames(ob *overlayBuilder, s *cluster.Service, tasks []*cluster.Task) {
	var waiting, all []netip.Addr
	for _, t := range tasks {
		node := d.nodes[t.NodeID].record
		if t.IsSide() || node.IsDownFor(t.ID) {
			continue
		}

		all = ob.appendAddrs(all, t)
		if t.WantsToRun() {
			waiting = ob.appendAddrs(waiting, t)
			ob.addHostNames(t, node, ob.appendAddrs(nil, t))
		}
	}

	// For a moment, the task that stops may have a successor without a node.
	if len(waiting) == 0 {
		waiting = all
	}
	if ob.sleeping == nil {
		ob.sleeping = map[string][]netip.Addr{}
	}
	ob.sleeping[s.ID] = sortAddrs(waiting)
}

// ListCallees returns the sleepers of which the container with the address is a caller. o may be nil.
func (o *Overlay) ListCallees(addr netip.Addr) (callees []Sleeper) {
	if o == nil {
		return nil
	}

	own := slices.IndexFunc(o.Sleepers, func(s Sleeper) bool { return slices.Contains(s.Addrs, addr) })
	for _, s := range o.Sleepers {
		if len(s.Addrs) > 0 && (own < 0 || s.Stack != o.Sleepers[own].Stack) {
			callees = append(callees, s)
		}
	}
	return callees
}

// MarkCallees returns a copy of a container's address rules that also watches and holds its calls.
func MarkCallees(rules []VIP, callees []Sleeper) []VIP {
	rules = slices.Clone(rules)
	positions := make(map[netip.Addr]int, len(rules))
	for i, v := range rules {
		positions[v.Addr] = i
	}

	for _, s := range callees {
		for _, addr := range s.Addrs {
			i, isListed := positions[addr]
			if !isListed {
				i, positions[addr] = len(rules), len(rules)
				rules = append(rules, VIP{Addr: addr, IsOfTask: true})
			}
			rules[i].IsWatched, rules[i].IsHeld = true, slices.Contains(s.Held, addr)
		}
	}
	return rules
}

// KeepFormerAddrs returns next, in which the address of a task that has ended in its sleep leads to the service's
// present tasks, until the address is used again. A caller may have resolved a name just before the task stopped, and
// would wait for that address for ever. old is the previous result. Neither list is modified.
func KeepFormerAddrs(old, next []*Overlay) []*Overlay {
	if !slices.ContainsFunc(old, (*Overlay).HasSleepers) {
		return next
	}

	next = slices.Clone(next)
	for i, o := range next {
		j := slices.IndexFunc(old, func(was *Overlay) bool { return was.ID == o.ID })
		if j >= 0 && o.HasSleepers() {
			next[i] = o.withFormerAddrs(old[j])
		}
	}
	return next
}

// HasSleepers reports whether a service on the network may sleep, and has a possible caller there.
func (o *Overlay) HasSleepers() bool { return len(o.Sleepers) > 0 }

func (o *Overlay) withFormerAddrs(old *Overlay) *Overlay {
	out, isUsed := o, o.listUsedAddrs()
	for i, s := range o.Sleepers {
		j := slices.IndexFunc(old.Sleepers, func(was Sleeper) bool { return was.ServiceID == s.ServiceID })
		if j < 0 {
			continue
		}

		s.Former = listFormerAddrs(old.Sleepers[j], s, isUsed)
		if len(s.Former) == 0 {
			continue
		}
		if out == o {
			out = new(*o)
			out.Sleepers, out.VIPs = slices.Clone(o.Sleepers), slices.Clone(o.VIPs)
		}

		s.Addrs = slices.Concat(s.Addrs, s.Former)
		if s.Nap != 0 && len(s.Backends) == 0 {
			s.Held = slices.Concat(s.Held, s.Former)
		}
		out.Sleepers[i] = s

		for _, addr := range s.Former {
			isForeign := func(a netip.Addr) bool { return a.BitLen() != addr.BitLen() }
			backends := slices.DeleteFunc(slices.Clone(s.Backends), isForeign)
			out.VIPs = append(out.VIPs, VIP{Addr: addr, Backends: backends})
		}
	}

	if out != o {
		slices.SortFunc(out.VIPs, func(a, b VIP) int { return a.Addr.Compare(b.Addr) })
	}
	return out
}

// listFormerAddrs returns the newest of the addresses that a sleeper has lost, and at most as many as it has now.
func listFormerAddrs(was, now Sleeper, isUsed map[netip.Addr]bool) []netip.Addr {
	lost := slices.Clone(was.Former)
	if cmp.Or(was.Nap, now.Nap) != 0 {
		lost = append(lost, was.Addrs[:len(was.Addrs)-len(was.Former)]...)
	}

	lost = slices.DeleteFunc(lost, func(addr netip.Addr) bool { return isUsed[addr] })
	return lost[max(0, len(lost)-len(now.Addrs)):]
}

func (o *Overlay) listUsedAddrs() map[netip.Addr]bool {
	isUsed := map[netip.Addr]bool{}
	for _, e := range o.Endpoints {
		isUsed[e.Addr], isUsed[e.Addr6] = true, true
	}
	for _, v := range o.ListAddressRules() {
		isUsed[v.Addr] = true
	}
	for _, s := range o.Sleepers {
		for _, addr := range s.Addrs {
			isUsed[addr] = true
		}
	}
	return isUsed
}
