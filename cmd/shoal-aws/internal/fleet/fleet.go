// Package fleet keeps a swarm's nodes in step with the machines that a cloud starts and ends. Each machine joins by
// itself, and then tells the cloud that it is ready. The leader publishes the join tokens, and retires the nodes of
// machines that are ending or gone.
//
// It is a client of the Engine API, and keeps no state that a restart or a new leader would miss.
package fleet

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/edge/cloud"
)

// pollInterval is the pause between checks of the local daemon and of the machine's metadata.
const pollInterval = time.Second

// Parameters holds secret values that the swarm's machines share. Reads may be stale.
type Parameters interface {
	// Get returns "" if there is no such parameter.
	Get(ctx context.Context, name string) (string, error)
	// Create does nothing if the parameter exists. Of concurrent calls, exactly one takes effect.
	Create(ctx context.Context, name, value string) error
	Put(ctx context.Context, name, value string) error
	// Path returns the name under which a user finds the parameter.
	Path(name string) string
}

// Machines is the cloud's view of the machines. Its methods are called concurrently.
type Machines interface {
	// Self returns this machine's ID and private address.
	Self(ctx context.Context) (id, addr string, err error)
	// Admit tells the cloud that this machine is ready, and reports whether its launch is over. The cloud replaces a
	// machine that is not admitted in time.
	Admit(ctx context.Context) (bool, error)
	// ExtendLaunch starts that time anew. It does nothing once the launch is over.
	ExtendLaunch(ctx context.Context) error
	// Ending returns the time at which this machine will be ended, or zero.
	Ending(ctx context.Context) (time.Time, error)
	// Release tells the cloud that this machine may end now.
	Release(ctx context.Context) error
	// Gone returns those of the machines that are terminating or belong to no group.
	Gone(ctx context.Context, ids []string) ([]string, error)
}

// Config describes one machine.
type Config struct {
	Role       swarm.NodeRole
	Parameters Parameters
	Machines   Machines
	// API leads to the local daemon, and DialNode through it to another node.
	API      client.APIClient
	DialNode func(id string) (*client.Client, error)
	Log      *slog.Logger
}

// Member does one machine's part.
type Member struct {
	cfg    Config
	jobs   cloud.Jobs
	ending atomic.Pointer[time.Time]
	// awaitsRestore is set while the stack has never had a swarm, and is meant for a restore.
	awaitsRestore atomic.Bool

	// Only tendMachine uses these.
	released  bool
	joins     int       // attempts so far
	claim     int       // the number of abandoned claims
	goneSince time.Time // of the current claim's holder
}

// New returns a member that has not started.
func New(cfg Config) *Member { return &Member{cfg: cfg, jobs: cloud.Jobs{Log: cfg.Log}} }

// Status may be called at any time.
func (m *Member) Status() cloud.Status {
	status := cloud.Status{Problems: m.jobs.Problems()}
	if end := m.ending.Load(); end != nil {
		status.Ending = *end
	}

	return status
}

// Run works until ctx is done. Failures are retried, and show in [Member.Status].
func (m *Member) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { m.jobs.Repeat(ctx, "swarm membership", 2*pollInterval, m.tendMachine) })

	launch := &launch{Config: m.cfg, awaitsRestore: m.awaitsRestore.Load}
	publisher := &publisher{Config: m.cfg}
	retirer := &retirer{Config: m.cfg, jobs: &m.jobs}
	wg.Go(func() { m.jobs.Repeat(ctx, "reporting the machine as ready", pollInterval, launch.report) })
	wg.Go(func() { m.jobs.Repeat(ctx, "publishing the join tokens", pollInterval, publisher.publish) })
	wg.Go(func() { retirer.run(ctx) })

	wg.Wait()
}

// tendMachine puts a machine that is outside the swarm into it or, if it is ending, releases it.
func (m *Member) tendMachine(ctx context.Context) error {
	if err := m.checkNotice(ctx); err != nil {
		return err
	}

	status, err := swarmStatus(ctx, m.cfg.API)
	switch {
	case err != nil || status.NodeState != swarm.LocalNodeStateInactive || m.released:
		return err
	case m.ending.Load() == nil:
		err = m.enterSwarm(ctx)
		m.awaitsRestore.Store(errors.Is(err, errAwaitsRestore))
		return err
	}

	err = m.cfg.Machines.Release(ctx)
	m.released = err == nil
	return err
}

// checkNotice keeps the earliest end that the cloud has announced.
func (m *Member) checkNotice(ctx context.Context) error {
	end, err := m.cfg.Machines.Ending(ctx)
	if known := m.ending.Load(); !end.IsZero() && (known == nil || end.Before(*known)) {
		m.cfg.Log.Info("the cloud is ending this machine", "at", end)
		m.ending.Store(&end)
	}

	return err
}

func swarmStatus(ctx context.Context, api client.APIClient) (client.SwarmStatus, error) {
	ping, err := api.Ping(ctx, client.PingOptions{})
	if err != nil || ping.SwarmStatus == nil {
		return client.SwarmStatus{}, err
	}

	return *ping.SwarmStatus, nil
}

// isLeader reports whether the daemon is known to be the leader.
func isLeader(ctx context.Context, api client.APIClient) bool {
	if status, _ := swarmStatus(ctx, api); !status.ControlAvailable {
		return false
	}

	self, err := api.NodeInspect(ctx, "self", client.NodeInspectOptions{})
	return err == nil && self.Node.ManagerStatus != nil && self.Node.ManagerStatus.Leader
}
