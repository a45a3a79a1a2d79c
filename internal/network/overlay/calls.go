package overlay

import (
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/sockets"
	"shoal.dev/shoal/internal/network/virtual"
)

// This file watches the containers that may call a service which sleeps. See docs/internals/design/sleep.md.

const (
	// maxPendingCalls is how many announcements may wait for the agent. A further one is lost, which only delays a
	// wake: TCP repeats its SYN.
	maxPendingCalls = 256
	// watchRetryDelay is the pause after a failure to watch a container. Each attempt may rewrite its rules.
	watchRetryDelay = 5 * time.Minute
)

// callWatch follows the calls of one container.
type callWatch struct {
	log     *virtual.CallLog
	callees atomic.Pointer[[]network.Sleeper] // as in the container's rules
	// needsScan means that the container may have a connection to one of them. A scan walks all of the host's sockets.
	needsScan atomic.Bool
	hasEnded  atomic.Bool
}

// Calls implements agent.CallWatcher.
func (k *Kernel) Calls() <-chan string { return k.sandboxes.calls }

// ScanCalls implements agent.CallWatcher.
func (k *Kernel) ScanCalls(overlays []*network.Overlay) map[string]network.CallState {
	watched := map[string]*network.Overlay{}
	callers := map[*sandbox]bool{}
	for _, o := range overlays {
		if !o.HasSleepers() {
			continue
		}

		watched[o.ID] = o
		for _, sb := range k.sandboxes.attachedTo(o.ID) {
			callers[sb] = true
		}
	}

	states := map[string]network.CallState{}
	for sb := range callers {
		k.sandboxes.scanCalls(sb, watched, states)
	}
	return states
}

// scanCalls raises the states of the services with which one container has a connection.
func (set *sandboxSet) scanCalls(
	sb *sandbox,
	overlays map[string]*network.Overlay,
	states map[string]network.CallState,
) {
	sb.mu.Lock()
	defer sb.mu.Unlock()

	var callees []network.Sleeper
	for _, ep := range sb.Endpoints {
		callees = append(callees, overlays[ep.NetworkID].ListCallees(ep.Addr)...)
	}
	if len(callees) == 0 || !set.hasNamespace(sb) {
		return
	}

	called, err := set.listCalled(sb, callees)
	for _, s := range callees {
		state := findCallState(s, called)
		if err != nil {
			state = network.CallUnknown
		}
		if state == network.NoCall {
			continue
		}

		states[s.ServiceID] = max(states[s.ServiceID], state)
		if sb.calls != nil {
			sb.calls.needsScan.Store(true)
		}
	}
}

// listCalled returns the result of [sockets.ListCalled], or nil if the container cannot have a connection to one of the
// callees. It fails unless the container has their rules. The caller must hold sb.mu.
func (set *sandboxSet) listCalled(sb *sandbox, callees []network.Sleeper) (called map[netip.Addr]bool, _ error) {
	w := sb.calls
	if w == nil || w.hasEnded.Load() || !slices.EqualFunc(*w.callees.Load(), callees, network.Sleeper.Equal) {
		return nil, errors.New("the container is not watched")
	}
	if !w.needsScan.Swap(false) {
		return nil, nil
	}

	ns, err := netns.Open(set.netnsPath(sb))
	if err != nil {
		return nil, err
	}
	defer ns.Close()

	err = ns.Do(func() (err error) {
		called, err = sockets.ListCalled()
		return err
	})
	return called, err
}

func findCallState(s network.Sleeper, called map[netip.Addr]bool) (state network.CallState) {
	for _, addr := range s.Addrs {
		switch isWaiting, isCalled := called[addr]; {
		case isWaiting:
			return network.CallWaiting
		case isCalled:
			state = network.CallOpen
		}
	}
	return state
}

// applyVIPsOfCaller programs the VIPs of a container that may call a sleeper. If the kernel cannot watch the container,
// it still gets its VIPs, and ScanCalls keeps the sleepers awake. The caller must hold sb.mu.
func (set *sandboxSet) applyVIPsOfCaller(sb *sandbox, vips []network.VIP, callees []network.Sleeper) error {
	if time.Now().Before(sb.watchAgainAt) {
		return set.writeVIPs(sb, vips)
	}

	err := set.watchCalls(sb, callees)
	if err == nil {
		err = set.writeVIPs(sb, sortVIPs(network.MarkCallees(vips, callees)))
	}
	if err == nil {
		return nil
	}

	set.cfg.Log.Warn("cannot watch a container's connections, so the stacks on its networks stay awake",
		"container", sb.ID, "error", err)
	sb.stopWatchingCalls()
	sb.watchAgainAt, sb.vipsApplied = time.Now().Add(watchRetryDelay), false
	set.announceAll(callees)
	return set.writeVIPs(sb, vips)
}

// watchCalls begins to announce a container's calls, or changes its callees. The caller must hold sb.mu.
func (set *sandboxSet) watchCalls(sb *sandbox, callees []network.Sleeper) error {
	if w := sb.calls; w != nil && !w.hasEnded.Load() {
		if old := w.callees.Swap(&callees); !slices.EqualFunc(*old, callees, network.Sleeper.Equal) {
			w.needsScan.Store(true)
		}
		return nil
	}
	sb.stopWatchingCalls()

	ns, err := netns.Open(set.netnsPath(sb))
	if err != nil {
		return err
	}
	defer ns.Close()

	log, err := virtual.OpenCallLog(ns)
	if err != nil {
		return err
	}

	sb.calls = &callWatch{log: log}
	sb.calls.callees.Store(&callees)
	sb.calls.needsScan.Store(true) // the container may be older than this daemon, or than the sleeper's label
	go set.announceCalls(sb.calls)
	return nil
}

// announceCalls passes a container's calls on until its log is closed, or fails. The next repair opens another.
func (set *sandboxSet) announceCalls(w *callWatch) {
	defer w.hasEnded.Store(true)

	for {
		called, err := w.log.Next()
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return
		}

		w.needsScan.Store(true)
		for _, s := range *w.callees.Load() {
			if slices.ContainsFunc(called, func(addr netip.Addr) bool { return slices.Contains(s.Addrs, addr) }) {
				set.announce(s)
			}
		}
	}
}

func (set *sandboxSet) announceAll(callees []network.Sleeper) {
	for _, s := range callees {
		set.announce(s)
	}
}

func (set *sandboxSet) announce(s network.Sleeper) {
	select {
	case set.calls <- s.ServiceID:
	default:
	}
}

// stopWatchingCalls closes the log, whose socket would keep the namespace alive. The caller must hold sb.mu.
func (sb *sandbox) stopWatchingCalls() {
	if sb.calls != nil {
		_ = sb.calls.log.Close() // it has only been read
		sb.calls = nil
	}
}
