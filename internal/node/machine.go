package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	apinetwork "github.com/moby/moby/api/types/network"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/attach"
	"shoal.dev/shoal/internal/consensus"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/node/config"
)

// Machine is what a daemon stands on. [Run] makes one of this host; the simulator has machines in memory.
type Machine struct {
	// Builder builds images; nil if the machine cannot.
	Builder engine.Builder
	Engine  Engine
	Kernel  Kernel
	// Listens says whether somebody in the network of a container's process takes connections; it may be nil.
	Listens func(pid int) (bool, error)
	// Routed is what the host's addresses and routes cover; it may be nil.
	Routed func() ([]netip.Prefix, error)
	// Addrs are the host's own addresses, see cluster.Node; nil is a host without any that matter.
	Addrs func() []netip.Addr
	// Reachable says whether somebody is at an address on the routing mesh, if only to refuse; it may be nil.
	Reachable func(context.Context, netip.AddrPort) bool
	// Attach is what the engine has for its network; nil if plain containers are not on the swarm's.
	Attach *attach.Sandboxes
	// Dial and Listen reach other nodes; nil is TCP.
	Dial   link.Dialer
	Listen func(addr string) (net.Listener, error)
	// Clock is what the host's clock says where managers stamp the swarm's log and where nodes renew their certificates; it
	// may be set. Nil is time.Now.
	Clock func() time.Time
	// Probe is told what becomes of a manager's log; it may be nil.
	Probe consensus.Probe
}

// now is the time by the host's clock.
func (m *Machine) now() time.Time {
	if m.Clock != nil {
		return m.Clock()
	}
	return time.Now()
}

// clockPollInterval is how often the host's clock is looked at by who waits for a time that it is to say.
const clockPollInterval = time.Minute

// sleepUntil returns when the host's clock says at, or soon after something comes from wake. The clock may be set meanwhile: that
// of a host without a battery after its start, or of one that slept. The error is ctx's.
func (m *Machine) sleepUntil(ctx context.Context, at time.Time, wake <-chan struct{}) error {
	for {
		left := at.Sub(m.now())
		if left <= 0 {
			return ctx.Err()
		}

		select {
		case <-time.After(min(left, clockPollInterval)):
		case <-wake:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Engine is the container engine with what a daemon does to it beside the contract.
type Engine interface {
	engine.Engine
	// Run looks after what outlives requests until ctx ends.
	Run(ctx context.Context) error
	LocalNetworks() []apinetwork.Inspect
	SetRegistries(insecure, mirrors []string) error
}

// Kernel is the host's network.
type Kernel interface {
	agent.Network
	// Connections is what [agent.Host] says of it.
	Connections() (map[netip.Addr]uint64, error)
	// Seal is how others encrypt for this host on encrypted networks, or why they cannot; RenewKey makes that anew.
	Seal() (network.Seal, error)
	RenewKey() error
	// Run repairs what others broke until ctx ends.
	Run(ctx context.Context) error
	// Check says what others broke, and repairs it.
	Check(ctx context.Context) ([]network.Finding, error)
	Close() error
}

// probeTCP asks the kernel's way. What is filtered or has no host does not answer.
func probeTCP(ctx context.Context, addr netip.AddrPort) bool {
	c, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr.String())
	if err != nil {
		return errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, unix.ECONNRESET)
	}
	_ = c.Close()
	return true
}

func (m *Machine) listen(addr string) (net.Listener, error) {
	if m.Listen == nil {
		return nil, nil // package link listens on TCP
	}
	l, err := m.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("opening the swarm's port %s: %w", addr, err)
	}
	return l, nil
}

// RunOn runs a daemon on a machine that is not this host until ctx ends. Of the configuration only DataRoot counts. ready
// is given the Engine API once, when the node has taken up its membership.
func RunOn(ctx context.Context, m Machine, cfg config.Config, log *slog.Logger, ready func(http.Handler)) error {
	if err := os.MkdirAll(filepath.Join(cfg.DataRoot, "swarm"), 0o700); err != nil {
		return err
	}

	id, err := loadOrCreateEngineID(cfg.DataRoot)
	if err != nil {
		return err
	}

	n := &localNode{
		cfg:     cfg,
		version: "simulated",
		log:     log,
		id:      id,
	}
	n.liveCfg.Store(&cfg)
	n.wireAPI(m)
	defer n.close()
	return n.run(ctx, ready)
}
