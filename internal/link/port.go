package link

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/link/pki"
)

// portDeadTimeout is how long a node may be silent on a [Port]. It is generous, since data fills those links.
const portDeadTimeout = 20 * time.Second

// Port is where a node serves data to other nodes: volumes and images. It listens only while a node may fetch
// either. It is safe for concurrent use.
type Port struct {
	listen   func() (net.Listener, error)
	identity *pki.Holder
	log      *slog.Logger

	changeMu sync.Mutex // held while the port opens or closes; guards server and stop
	server   *Server    // nil unless the port is open
	stop     func()

	mu   sync.Mutex // guards uses and their nodes
	uses map[string]*PortUse
}

// PortUse is one kind of data on a [Port].
type PortUse struct {
	port  *Port
	serve func(w http.ResponseWriter, r *http.Request, nodeID string)
	nodes []string
}

// NewPort returns a closed port.
func NewPort(listen func() (net.Listener, error), identity *pki.Holder, log *slog.Logger) *Port {
	return &Port{
		listen:   listen,
		identity: identity,
		log:      log,
		uses:     map[string]*PortUse{},
	}
}

// Use lets serve answer the paths that begin with prefix. It gets the ID of the node that asks, and must authorize it:
// that node may have been admitted for another use.
func (p *Port) Use(prefix string, serve func(w http.ResponseWriter, r *http.Request, nodeID string)) *PortUse {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.uses[prefix] = &PortUse{port: p, serve: serve}
	return p.uses[prefix]
}

// Admit replaces the IDs of the nodes that may connect for this use. It opens or closes the port as needed, and ends
// the links of nodes that no use admits. After an error, the next call tries again to open the port.
func (u *PortUse) Admit(nodes []string) error {
	p := u.port
	p.changeMu.Lock()
	defer p.changeMu.Unlock()

	p.mu.Lock()
	u.nodes = nodes
	p.mu.Unlock()

	isNeeded := p.hasUse(func(use *PortUse) bool { return len(use.nodes) > 0 })
	switch {
	case p.server == nil && len(nodes) > 0:
		return p.open()
	case p.server != nil && isNeeded:
		p.server.Recheck()
	case p.server != nil:
		p.stop()
		p.server = nil
	}

	return nil
}

// AdmitNobody is Admit without nodes, which cannot fail.
func (u *PortUse) AdmitNobody() { _ = u.Admit(nil) }

func (p *Port) hasUse(match func(*PortUse) bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	return slices.ContainsFunc(slices.Collect(maps.Values(p.uses)), match)
}

func (p *Port) open() error {
	listener, err := p.listen()
	if err != nil {
		return err
	}

	server, err := NewServer(ServerConfig{
		Listener:    listener,
		Identity:    p.identity,
		Handler:     LongLived(p.route),
		Admit:       p.admit,
		AdmitRaft:   func(Peer) error { return errors.New("this port serves volumes and images") },
		DeadTimeout: portDeadTimeout,
		Log:         p.log,
	})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = server.Run(ctx) }) // fails only if something else closes the listener

	p.server = server
	p.stop = func() {
		cancel()
		running.Wait()
	}
	return nil
}

func (p *Port) admit(peer Peer) error {
	if !p.hasUse(func(u *PortUse) bool { return slices.Contains(u.nodes, peer.NodeID) }) {
		return errors.New("no volume or image of this node is copied to node " + peer.NodeID)
	}
	return nil
}

func (p *Port) route(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	uses := maps.Clone(p.uses)
	p.mu.Unlock()

	peer, _ := PeerFrom(r.Context())
	for prefix, u := range uses {
		if strings.HasPrefix(r.URL.Path, prefix) {
			u.serve(w, r, peer.NodeID)
			return
		}
	}

	http.NotFound(w, r)
}
