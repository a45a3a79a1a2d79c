package manager

import (
	"cmp"
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
)

const (
	machineProbeInterval = time.Second // also the time that a probe may take
	maxMissedProbes      = 3
	maxConcurrentProbes  = 64
	// defaultNodePort is the port for volumes and encrypted networks of a node that reports none.
	defaultNodePort = 7946
)

// machineProbes notices on the leader when the machine of a stopped daemon goes away. While it is up, its kernel
// refuses connections to the daemon's port. A machine that never did may be behind a firewall, and is not judged.
type machineProbes struct {
	store *store.Store
	dial  link.Dialer // nil means TCP

	mu     sync.Mutex
	missed map[string]int // probes in a row, by the ID of a stopped node that has answered one
}

// MachineLost reports whether the machine of a stopped daemon has ceased to answer.
func (p *machineProbes) MachineLost(nodeID string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.missed[nodeID] >= maxMissedProbes
}

func (p *machineProbes) run(ctx context.Context) {
	for wait.Sleep(ctx, wait.UntilTick(time.Now(), machineProbeInterval)) == nil {
		p.probeAll(ctx)
	}
}

func (p *machineProbes) probeAll(ctx context.Context) {
	var probes errgroup.Group
	probes.SetLimit(maxConcurrentProbes)

	missed := map[string]int{}
	for n := range store.List[*cluster.Node](p.store.Snapshot()) {
		if !n.IsStopped() || n.IsBehindNAT() { // only its router would answer
			continue
		}

		probes.Go(func() error {
			answers := p.answers(ctx, n)

			p.mu.Lock()
			defer p.mu.Unlock()
			if answers {
				missed[n.ID] = 0
			} else if before, hasAnswered := p.missed[n.ID]; hasAnswered {
				missed[n.ID] = before + 1
			}

			return nil
		})
	}
	_ = probes.Wait() // the probes never return an error

	p.mu.Lock()
	defer p.mu.Unlock()
	p.missed = missed
}

// answers reports whether the node's machine accepts or refuses a connection to a port that nodes must not filter.
func (p *machineProbes) answers(ctx context.Context, n *cluster.Node) bool {
	ctx, cancel := context.WithTimeout(ctx, machineProbeInterval)
	defer cancel()

	addr := net.JoinHostPort(n.Status.Addr, strconv.Itoa(cmp.Or(int(n.Encryption.Port), defaultNodePort)))
	if n.ManagerStatus != nil {
		addr = n.ManagerStatus.Addr
	}

	var conn net.Conn
	var err error
	if p.dial != nil {
		conn, err = p.dial(ctx, addr)
	} else {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	if err != nil {
		return errors.Is(err, syscall.ECONNREFUSED)
	}

	_ = conn.Close()
	return true
}
