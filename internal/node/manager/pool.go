package manager

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

// Call sends a request to the manager at addr over a pooled link; see [rpc.Post].
func (m *Manager) Call(ctx context.Context, addr, path string, in, out any) error {
	l, err := m.peers.get(ctx, addr)
	if err != nil {
		return err
	}

	return rpc.Post(ctx, l.Client(), path, in, out)
}

// linkPool holds this manager's outgoing links to other managers, one per address.
type linkPool struct {
	config link.DialConfig

	mu     sync.Mutex // never held while blocking
	byAddr map[string]*pooledLink
	closed bool
}

type pooledLink struct {
	busy chan struct{} // semaphore of capacity 1 that guards link and role
	link *link.Link
	role swarm.NodeRole // in the certificate that this node presented
}

func newLinkPool(config link.DialConfig) *linkPool {
	return &linkPool{config: config, byAddr: map[string]*pooledLink{}}
}

// get returns an open link to the manager at addr, dialing if necessary.
func (p *linkPool) get(ctx context.Context, addr string) (*link.Link, error) {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return nil, errPoolClosed
	}

	pl := p.byAddr[addr]
	if pl == nil {
		pl = &pooledLink{busy: make(chan struct{}, 1)}
		p.byAddr[addr] = pl
	}
	p.mu.Unlock()

	select {
	case pl.busy <- struct{}{}:
		defer func() { <-pl.busy }()
	case <-ctx.Done():
		return nil, fmt.Errorf("waiting for a pending dial to the manager at %s: %w", addr, context.Cause(ctx))
	}

	p.mu.Lock()
	closed := p.closed
	p.mu.Unlock()
	if closed {
		return nil, errPoolClosed
	}

	// The peer judges a link by the certificate that opened it, so a new role needs a new link.
	role := p.config.Identity.Get().Role
	if pl.link != nil {
		if pl.link.Err() == nil && pl.role == role {
			return pl.link, nil
		}

		pl.link.Close()
	}

	ctx, cancel := context.WithTimeout(ctx, rpc.DialTimeout)
	defer cancel()

	l, err := link.Dial(ctx, addr, p.config)
	if err != nil {
		return nil, err
	}

	pl.link = l
	pl.role = role
	return l, nil
}

// closeFromLostAddrs closes the links whose source address the host no longer has. They are dead, but would take
// seconds to time out.
func (p *linkPool) closeFromLostAddrs(onHost func(netip.Addr) bool) {
	p.closeIf(func(l *link.Link) bool {
		a, err := netip.ParseAddrPort(l.LocalAddr().String())
		return err == nil && !onHost(a.Addr().Unmap())
	})
}

// closeIf closes the links that match. It does not wait for pending dials.
func (p *linkPool) closeIf(match func(*link.Link) bool) {
	p.mu.Lock()
	all := slices.Collect(maps.Values(p.byAddr))
	p.mu.Unlock()

	for _, pl := range all {
		select {
		case pl.busy <- struct{}{}:
		default:
			continue // being redialed
		}

		if pl.link != nil && match(pl.link) {
			pl.link.Close()
		}

		<-pl.busy
	}
}

// identify returns the ID of the node at addr. It dials a new link, because a pooled one may lead to a node that has
// left.
func (p *linkPool) identify(ctx context.Context, addr string) (nodeID string, err error) {
	ctx, cancel := context.WithTimeout(ctx, rpc.DialTimeout)
	defer cancel()

	l, err := link.Dial(ctx, addr, p.config)
	if err != nil {
		return "", err
	}
	defer l.Close()

	return l.Peer().NodeID, nil
}

var errPoolClosed = errors.New("this manager is shutting down")

// close closes all links and makes later calls of get fail.
func (p *linkPool) close() {
	p.mu.Lock()
	p.closed = true
	all := slices.Collect(maps.Values(p.byAddr))
	p.mu.Unlock()

	for _, pl := range all {
		pl.busy <- struct{}{} // waits at most rpc.DialTimeout
		if pl.link != nil {
			pl.link.Close()
		}

		<-pl.busy
	}
}
