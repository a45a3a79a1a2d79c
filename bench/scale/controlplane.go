// Package scale benchmarks the control plane without containers: how long planning takes, and what a manager of a
// large swarm costs.
//
// Each measurement documents the interval it times. The planning benchmark uses a manager's real store, planners and
// Raft log, but no links, agents or networking. There are no thresholds: figures are saved for comparison with
// earlier runs.
package scale

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/rebalance"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

// batchSize is the number of records written per proposal.
const batchSize = 500

// pinnedImage is an image reference of realistic length.
const pinnedImage = "registry.example/hello:1@sha256:0000000000000000000000000000000000000000000000000000000000000000"

// controlPlane holds a manager's store and reconcile runner.
type controlPlane struct {
	store  *store.Store
	runner *reconcile.Runner
}

// newControlPlane creates an empty swarm; done tears it down. With onDisk, each entry is synced to a single manager's
// Raft log in a temporary directory. Otherwise entries are encoded, decoded and applied, but not stored.
func newControlPlane(ctx context.Context, onDisk bool) (p *controlPlane, done func() error, err error) {
	p = &controlPlane{store: store.New()}
	done = func() error { return nil }
	if onDisk {
		done, err = openRaftLog(ctx, p.store)
		if err != nil {
			return nil, nil, err
		}
	} else {
		store.NewLocal(p.store)
	}

	sw := &cluster.Swarm{Level: cluster.Level}
	sw.ID = cluster.SingletonID

	ingress := &cluster.Network{}
	ingress.ID = "ingress"
	ingress.Spec.Name, ingress.Spec.Ingress = "ingress", true
	ingress.IPAMOptions = ipamOptions("10.0.0.0/10")
	return p, done, p.createRecords(ctx, sw, ingress)
}

// openRaftLog backs the store with a single-member Raft group.
func openRaftLog(ctx context.Context, s *store.Store) (done func() error, err error) {
	dir, err := os.MkdirTemp("", "shoal-scale-")
	if err != nil {
		return nil, err
	}

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}

	cons, err := consensus.Open(consensus.Config{
		Dir:    filepath.Join(dir, "raft"),
		NodeID: "manager",
		Addr:   l.Addr().String(),
		Layer:  loopbackLayer{l},
		Store:  s,
		Key:    make([]byte, 32),
		Log:    slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}

	done = func() error {
		err := cons.Close()
		if rerr := os.RemoveAll(dir); err == nil {
			err = rerr
		}

		return err
	}

	if err := cons.Bootstrap(); err != nil {
		return nil, err
	}

	for {
		if _, err := cons.ReadIndex(ctx); err == nil {
			return done, nil
		}

		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// loopbackLayer is a Raft stream layer on the loopback interface. It has no peers.
type loopbackLayer struct{ net.Listener }

func (loopbackLayer) Dial(a raft.ServerAddress, d time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", string(a), d)
}

// LastHeard and the following methods implement reconcile.Observed: every node is alive and up to date.
func (p *controlPlane) LastHeard(string) (time.Time, bool) { return p.store.Now(), true }
func (p *controlPlane) LeaderSince() time.Time             { return p.store.Now().Add(-time.Hour) }
func (p *controlPlane) Usage(string) (cluster.Usage, bool) { return cluster.Usage{}, false }
func (p *controlPlane) Applied(string) uint64              { return p.store.Index() }

func (p *controlPlane) newID() string { return cluster.NewID() }

// createRecords writes new records in batches.
func (p *controlPlane) createRecords(ctx context.Context, records ...cluster.Object) error {
	for len(records) > 0 {
		n := min(len(records), batchSize)
		groups := make([]store.Group, n)
		for i, o := range records[:n] {
			groups[i].Changes = []store.Change{store.Create(o)}
		}

		if err := p.propose(ctx, groups); err != nil {
			return err
		}

		records = records[n:]
	}

	return nil
}

func (p *controlPlane) propose(ctx context.Context, groups []store.Group) error {
	_, errs, err := p.store.Propose(ctx, groups)
	if err != nil {
		return err
	}

	for _, e := range errs {
		if e != nil {
			return e
		}
	}

	return nil
}

// addNodes creates ready nodes with ample resources.
func (p *controlPlane) addNodes(ctx context.Context, count int) error {
	all := make([]cluster.Object, count)
	for i := range all {
		n := &cluster.Node{Level: cluster.Level}
		n.ID = fmt.Sprintf("node%06d", i)
		n.Description.Hostname = fmt.Sprintf("host-%d", i)
		n.Description.Platform = swarm.Platform{OS: "linux", Architecture: "x86_64"}
		n.Description.Resources = swarm.Resources{NanoCPUs: 64e9, MemoryBytes: 256 << 30}
		n.Description.Engine.EngineVersion = "29.0.0"
		n.Description.Engine.Labels = map[string]string{"zone": fmt.Sprint(i % 3)}
		n.Spec.Availability, n.Spec.Role = swarm.NodeAvailabilityActive, swarm.NodeRoleWorker
		n.Status.State = swarm.NodeStateReady
		n.Index = uint16(i%65535 + 1)
		n.IngressAddr = netip.AddrFrom4([4]byte{10, 63, byte(i >> 8), byte(i)})
		n.DataPathAddr = netip.AddrFrom4([4]byte{192, 168, byte(i >> 8), byte(i)})
		all[i] = n
	}

	return p.createRecords(ctx, all...)
}

// newService returns a service record with the defaults that package control fills in.
func (p *controlPlane) newService(name string, replicas uint64) *cluster.Service {
	s := &cluster.Service{}
	s.ID = p.newID()
	s.Spec.Name = name
	s.Spec.Labels = map[string]string{"com.docker.stack.namespace": "scale"}
	s.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}

	s.Spec.TaskTemplate = swarm.TaskSpec{
		ContainerSpec: &swarm.ContainerSpec{
			Image:           pinnedImage,
			Env:             []string{"GREETING=hello", "WHO=world"},
			Args:            []string{"serve", "--port", "8080"},
			Isolation:       "default",
			StopGracePeriod: new(10 * time.Second),
		},
		Resources: &swarm.ResourceRequirements{
			Limits: &swarm.Limit{MemoryBytes: 64 << 20},
			Reservations: &swarm.Resources{
				NanoCPUs:    1e7,
				MemoryBytes: 16 << 20,
			},
		},
		RestartPolicy: &swarm.RestartPolicy{
			Condition:   swarm.RestartPolicyConditionAny,
			Delay:       new(5 * time.Second),
			MaxAttempts: new(uint64),
		},
		Placement: &swarm.Placement{Platforms: []swarm.Platform{{OS: "linux", Architecture: "amd64"}}},
		Runtime:   swarm.RuntimeContainer,
	}
	return s
}

// becomeLeader starts a leadership term and runs the planners to completion.
func (p *controlPlane) becomeLeader(ctx context.Context) error {
	p.runner = reconcile.NewRunner(reconcile.Config{
		Store:    p.store,
		Observed: p,
		NewID:    p.newID,
		Log:      slog.New(slog.DiscardHandler),
		Planners: []reconcile.Planner{
			liveness.Planner{}, service.Planner{}, address.Planner{},
			placement.Planner{}, rebalance.Planner{}, reap.Planner{},
		},
	})
	if _, err := p.runner.Begin(ctx); err != nil {
		return err
	}

	return p.converge(ctx)
}

// converge runs the planners until they propose no more changes.
func (p *controlPlane) converge(ctx context.Context) error {
	for {
		before := p.store.Index()
		if _, err := p.runner.Step(ctx, p.store.Now()); err != nil {
			return err
		}
		if p.store.Index() == before {
			return nil
		}
	}
}

// markTasksRunning moves all assigned tasks to the running state, as their agents would.
func (p *controlPlane) markTasksRunning(ctx context.Context) error {
	var groups []store.Group
	for t := range store.List[*cluster.Task](p.store.Snapshot()) {
		if t.Status.State != swarm.TaskStateAssigned {
			continue
		}

		c := t.Clone().(*cluster.Task)
		c.SetStatus(swarm.TaskStatus{
			State:           swarm.TaskStateRunning,
			Message:         "started",
			Timestamp:       p.store.Now(),
			ContainerStatus: &swarm.ContainerStatus{ContainerID: t.ID + t.ID, PID: 1},
		}, p.store.Now())
		groups = append(groups, store.Group{Changes: []store.Change{store.PutState(c)}})
		if len(groups) == batchSize {
			if err := p.propose(ctx, groups); err != nil {
				return err
			}

			groups = groups[:0]
		}
	}

	if len(groups) > 0 {
		if err := p.propose(ctx, groups); err != nil {
			return err
		}
	}

	return p.converge(ctx)
}

// countTasks returns the number of tasks for which want returns true.
func (p *controlPlane) countTasks(want func(*cluster.Task) bool) int {
	n := 0
	for t := range store.List[*cluster.Task](p.store.Snapshot()) {
		if want(t) {
			n++
		}
	}
	return n
}

func ipamOptions(subnet string) *swarm.IPAMOptions {
	p := netip.MustParsePrefix(subnet)
	return &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: p, Gateway: p.Addr().Next()}}}
}
