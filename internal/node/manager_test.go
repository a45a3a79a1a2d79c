package node

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine/fake"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/manager"
	"shoal.dev/shoal/internal/node/rpc"
)

// testManager is a manager opened as a node opens it, but without an engine, an agent or planners.
type testManager struct {
	*manager.Manager
	owner    *localNode
	st       *state
	dir      string
	id       *pki.Identity // the certificate it was opened with
	identity *pki.Holder   // its current certificate
	stop     func()
}

// startTestManager opens a manager in dir and runs it until stop is called or the test ends.
func startTestManager(t *testing.T, dir string, st *state, id *pki.Identity) (*testManager, error) {
	t.Helper()
	eng := fake.New()
	t.Cleanup(eng.Close)

	n := &localNode{log: slog.New(slog.DiscardHandler), control: control.New(nil), engine: fakeEngine{Engine: eng}}
	holder := pki.NewHolder(id)
	m, err := n.openManager(dir, st, holder, nil)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = m.Run(ctx)
	}()

	tm := &testManager{m, n, st, dir, id, holder, func() { cancel(); <-done }}
	t.Cleanup(tm.stop)
	return tm, nil
}

// openTestManager is like startTestManager but fails the test on an error.
func openTestManager(t *testing.T, dir string, st *state, id *pki.Identity) *testManager {
	t.Helper()
	m, err := startTestManager(t, dir, st, id)
	if err != nil {
		t.Fatal(err)
	}

	return m
}

// renewCertificate requests a certificate for another node, as a follower would.
func (m *testManager) renewCertificate(t *testing.T, nodeID string) (resp rpc.RenewResponse, err error) {
	t.Helper()
	err = m.Call(t.Context(), m.LocalAddr(), rpc.PathReissue, rpc.RenewRequest{NodeID: nodeID, CSR: newCSR(t)}, &resp)
	return resp, err
}

func newManagerIdentity(t *testing.T, ca *cluster.Authority, swarmID, nodeID string) *pki.Identity {
	t.Helper()
	key, csr, err := pki.NewRequest()
	if err != nil {
		t.Fatal(err)
	}

	cert, err := pki.Sign(ca, csr, pki.Peer{SwarmID: swarmID, NodeID: nodeID, Role: swarm.NodeRoleManager},
		time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}

	id, err := pki.NewIdentity(key, cert, ca.Cert)
	if err != nil {
		t.Fatal(err)
	}

	return id
}

// newTestSwarm creates a swarm with one running manager, m1, and records of a manager m2, a worker w1 and a task on
// each.
func newTestSwarm(t *testing.T) *testManager {
	t.Helper()
	ca, err := pki.NewAuthority(time.Now().Add(-time.Hour))
	if err != nil {
		t.Fatal(err)
	}

	id := newManagerIdentity(t, ca, "sw", "m1")
	st := &state{
		SwarmID:       "sw",
		NodeID:        "m1",
		Role:          swarm.NodeRoleManager,
		ListenAddr:    "127.0.0.1:0",
		AdvertiseAddr: "127.0.0.1:2399",
		DataPathPort:  4789,
		RaftKey:       newRaftKey(),
	}
	m := openTestManager(t, t.TempDir(), st, id)

	seed := manager.SwarmSeed{
		Authority:     ca,
		IngressSubnet: netip.MustParsePrefix("10.255.0.0/16"),
		Description:   swarm.NodeDescription{Hostname: "node1"},
	}
	if err := m.Bootstrap(t.Context(), seed); err != nil {
		t.Fatal(err)
	}

	_, err = m.Store().Update(t.Context(), func(tx *store.Tx) error {
		for id, role := range map[string]swarm.NodeRole{"m2": swarm.NodeRoleManager, "w1": swarm.NodeRoleWorker} {
			n := &cluster.Node{DataPathAddr: netip.MustParseAddr("198.51.100.7")}
			n.ID = id
			n.Spec = swarm.NodeSpec{Role: role, Availability: swarm.NodeAvailabilityActive}
			n.Spec.Labels = map[string]string{"disk": "ssd"}
			n.Status = swarm.NodeStatus{State: swarm.NodeStateReady, Addr: "198.51.100.7"}
			if role == swarm.NodeRoleManager {
				n.ManagerStatus = &swarm.ManagerStatus{Addr: "198.51.100.7:2377"}
			}

			tx.Write(store.Create(n))
		}

		for _, node := range []string{"m1", "m2", "w1"} {
			task := &cluster.Task{}
			task.ID, task.NodeID, task.DesiredState = "task-"+node, node, swarm.TaskStateRunning
			task.Status.State = swarm.TaskStateRunning
			tx.Write(store.Create(task))
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return m
}

func (m *testManager) node(t *testing.T, id string) *cluster.Node {
	t.Helper()
	n, ok := store.Get[*cluster.Node](m.Store().Snapshot(), id)
	if !ok {
		t.Fatalf("node %s has no record", id)
	}
	return n
}

func newCSR(t *testing.T) []byte {
	t.Helper()
	_, csr, err := pki.NewRequest()
	if err != nil {
		t.Fatal(err)
	}
	return csr
}
