package overlay

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/probe"
)

const (
	// pulseInterval is above the second that a kernel lets pass between ICMP errors to one address.
	pulseInterval = 2 * time.Second
	// pulsePatience is how long a peer counts as reached after an answer. It forgives three lost pulses.
	pulsePatience = 9 * time.Second
)

// pulser sends small packets through WireGuard while the host is behind NAT. They show its peers a new public address.
// Unlike keepalives, they also make WireGuard shake hands again after 15 s of silence, as after the peer's reboot.
//
// The answer is the peer's "port unreachable", so it needs no daemon there.
type pulser struct {
	wake chan struct{} // capacity 1

	mu         sync.Mutex
	targets    []pulseTarget
	answeredAt map[string]time.Time // by node ID
}

type pulseTarget struct {
	nodeID    string
	addr      netip.Addr
	isAwaited bool // its answers decide a way
}

// ReachedNodes returns the IDs of the relays, and then of the neighbors, that answer a host behind NAT.
func (k *Kernel) ReachedNodes() (ids []string) {
	p := &k.enc.pulses
	p.mu.Lock()
	defer p.mu.Unlock()

	maps.DeleteFunc(p.answeredAt, func(_ string, at time.Time) bool { return time.Since(at) > pulsePatience })
	for _, t := range p.targets {
		if _, hasAnswered := p.answeredAt[t.nodeID]; hasAnswered {
			ids = append(ids, t.nodeID)
		}
	}
	return ids
}

func (p *pulser) setTargets(targets []pulseTarget) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.targets) == 0 && len(targets) > 0 {
		p.answeredAt = map[string]time.Time{}
		wait.Wake(p.wake)
	}
	p.targets = targets
}

// run sends pulses from the namespace at path until ctx is done. Without targets it sleeps.
func (p *pulser) run(ctx context.Context, path string) {
	for ctx.Err() == nil {
		p.mu.Lock()
		targets := p.targets
		p.mu.Unlock()

		if len(targets) > 0 {
			p.sendRound(ctx, path, targets)
			continue
		}

		select {
		case <-p.wake:
		case <-ctx.Done():
		}
	}
}

// sendRound sends each target a pulse, and notes the answers of one interval. A pulse that cannot be sent counts as
// lost; the repair reports what is wrong with the namespace.
func (p *pulser) sendRound(ctx context.Context, path string, targets []pulseTarget) {
	awaited := map[string]*net.UDPConn{}
	if ns, err := netns.Open(path); err == nil {
		_ = ns.Do(func() error {
			awaited = sendPulses(targets)
			return nil
		})
		_ = ns.Close()
	}

	var readers sync.WaitGroup
	for id, conn := range awaited {
		readers.Go(func() { p.awaitAnswer(id, conn) })
	}

	_ = wait.Sleep(ctx, pulseInterval)
	for _, conn := range awaited {
		_ = conn.Close()
	}
	readers.Wait()
}

// sendPulses returns the sockets on which answers are awaited, by node ID.
func sendPulses(targets []pulseTarget) map[string]*net.UDPConn {
	awaited := map[string]*net.UDPConn{}
	for _, t := range targets {
		conn, err := net.DialUDP("udp4", nil, &net.UDPAddr{IP: t.addr.AsSlice(), Port: probe.DiscardPort})
		if err != nil {
			continue
		}

		if _, err := conn.Write([]byte{0}); err == nil && t.isAwaited {
			awaited[t.nodeID] = conn
		} else {
			_ = conn.Close()
		}
	}
	return awaited
}

func (p *pulser) awaitAnswer(nodeID string, conn *net.UDPConn) {
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNREFUSED) {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.answeredAt[nodeID] = time.Now()
}
