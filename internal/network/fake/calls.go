package fake

import (
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/network"
)

// maxPendingCalls is how many announcements may wait for the agent.
const maxPendingCalls = 256

// Call is a TCP connection from a container to a service.
type Call struct {
	network            *Network
	container, service string
	isEstablished      bool // guarded by network.mu
}

// Dial begins a connection from an attached container to the service with an ID. The caller must close it.
func (n *Network) Dial(containerID, serviceID string) *Call {
	n.mu.Lock()
	defer n.mu.Unlock()

	c := &Call{network: n, container: containerID, service: serviceID}
	n.calls = append(n.calls, c)
	return c
}

// SendSYN makes one attempt to connect, and reports whether the rules for a sleeping service have let it pass.
func (c *Call) SendSYN() bool {
	n := c.network
	n.mu.Lock()
	defer n.mu.Unlock()

	s, isWatched := c.findCallee(n.desired.Overlays)
	if isWatched {
		select {
		case n.announcements() <- c.service:
		default:
		}
	}

	isOpen := func(addr netip.Addr) bool { return !slices.Contains(s.Held, addr) }
	c.isEstablished = !isWatched || slices.ContainsFunc(s.Addrs, isOpen)
	return c.isEstablished
}

// Close ends the connection.
func (c *Call) Close() {
	n := c.network
	n.mu.Lock()
	defer n.mu.Unlock()
	n.calls = slices.DeleteFunc(n.calls, func(other *Call) bool { return other == c })
}

// findCallee returns the service if it may sleep, and the container is its caller. The caller must hold network.mu.
func (c *Call) findCallee(overlays []*network.Overlay) (network.Sleeper, bool) {
	for _, e := range c.network.attached[c.container].endpoints {
		i := slices.IndexFunc(overlays, func(o *network.Overlay) bool { return o.ID == e.NetworkID })
		if i < 0 {
			continue
		}

		for _, s := range overlays[i].ListCallees(e.Addr) {
			if s.ServiceID == c.service {
				return s, true
			}
		}
	}
	return network.Sleeper{}, false
}

// Calls implements agent.CallWatcher.
func (n *Network) Calls() <-chan string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.announcements()
}

// announcements returns the channel of Calls, creating it on first use. The caller must hold n.mu.
func (n *Network) announcements() chan string {
	if n.announced == nil {
		n.announced = make(chan string, maxPendingCalls)
	}
	return n.announced
}

// ScanCalls implements agent.CallWatcher.
func (n *Network) ScanCalls(overlays []*network.Overlay) map[string]network.CallState {
	n.mu.Lock()
	defer n.mu.Unlock()

	states := map[string]network.CallState{}
	for _, c := range n.calls {
		state := network.CallWaiting
		if c.isEstablished {
			state = network.CallOpen
		}
		if _, isWatched := c.findCallee(overlays); isWatched {
			states[c.service] = max(states[c.service], state)
		}
	}
	return states
}
