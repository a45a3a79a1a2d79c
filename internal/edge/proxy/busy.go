package proxy

import (
	"maps"
	"net/http"
	"slices"
)

// BusyTasks returns the sorted IDs of the tasks that a configuration has removed, and that still have open requests.
// The swarm delays their stop signal.
func (p *Proxy) BusyTasks() []string {
	p.configureMu.Lock()
	defer p.configureMu.Unlock()

	maps.DeleteFunc(p.removed, func(b *backend, _ string) bool { return b.openRequests.Load() == 0 })
	return slices.Compact(slices.Sorted(maps.Values(p.removed)))
}

// occupyBackend counts the request as open at b, instead of at the backend that it has tried before. b may be nil.
func (x *exchange) occupyBackend(b *backend) {
	if b != nil {
		b.openRequests.Add(1)
	}
	if x.occupied != nil {
		x.occupied.openRequests.Add(-1)
	}
	x.occupied = b
}

// isEndless reports whether resp begins a WebSocket or an event stream. Waiting for one would only prolong an update,
// since it is the stop signal that tells the program to close it.
func isEndless(resp *http.Response) bool {
	return resp.StatusCode == http.StatusSwitchingProtocols || isEventStream(resp)
}
