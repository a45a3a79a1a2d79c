package apitest

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"net/netip"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link/pki"
)

// NodeID is the ID of node1, the only node of a [Swarm].
const NodeID = "node1id"

// Swarm is the real control on a local store, and a stub of the daemon that turns it on and off. No planner runs
// unless a test starts one on Store.
type Swarm struct {
	Control *control.Control
	Store   *store.Store

	mu    sync.Mutex
	state State
}

// State is a node's relation to its swarm.
type State int

// The values of State.
const (
	Outside State = iota
	Worker
	Manager
	Locked // a manager that waits for its key
)

// NewSwarm returns a node in the given state. The swarm's records exist from the start, and outlast a leave.
func NewSwarm(state State) *Swarm {
	s := &Swarm{Control: control.New(NewEngine()), Store: store.New()}
	store.NewLocal(s.Store)
	s.Put(swarmRecord(), nodeRecord(), ingressRecord())
	s.Become(state)
	return s
}

func swarmRecord() *cluster.Swarm {
	s := &cluster.Swarm{Level: cluster.Level}
	s.ID = "swarm1"
	s.JoinTokens = swarm.JoinTokens{Worker: "SWMTKN-1-w", Manager: "SWMTKN-1-m"}
	control.SetSwarmDefaults(&s.Spec)
	return s
}

func nodeRecord() *cluster.Node {
	n := &cluster.Node{Level: cluster.Level}
	n.ID = NodeID
	n.Spec = swarm.NodeSpec{Role: swarm.NodeRoleManager, Availability: swarm.NodeAvailabilityActive}
	n.Description = swarm.NodeDescription{
		Hostname:  "node1",
		Platform:  swarm.Platform{OS: "linux", Architecture: "x86_64"},
		Resources: swarm.Resources{NanoCPUs: 2e9, MemoryBytes: 8 << 30},
		Engine:    swarm.EngineDescription{EngineVersion: "0.1.0"},
	}
	n.Status.State = swarm.NodeStateReady
	n.ManagerStatus = &swarm.ManagerStatus{Reachability: swarm.ReachabilityReachable, Addr: "198.51.100.1:2377"}
	return n
}

func ingressRecord() *cluster.Network {
	n := &cluster.Network{}
	n.ID, n.Spec.Name, n.Spec.Ingress = "ingressid", "ingress", true
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("10.255.0.0/16")}}}
	n.DriverState.Options = map[string]string{"com.docker.network.driver.overlay.vxlanid_list": "4096"}
	return n
}

// Put creates records.
func (s *Swarm) Put(records ...cluster.Object) {
	_, err := s.Store.Update(context.Background(), func(tx *store.Tx) error {
		for _, r := range records {
			tx.Write(store.Create(r))
		}
		return nil
	})
	must(err)
}

// Become changes the node's state.
func (s *Swarm) Become(state State) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.state = state
	switch state {
	case Outside:
		s.Control.Deactivate(control.NotInSwarm)
	case Worker:
		s.Control.Deactivate(control.NotManager)
	case Locked:
		s.Control.Deactivate(control.Locked)
	case Manager:
		s.Control.Activate(&control.Manager{
			NodeID:      NodeID,
			Store:       s.Store,
			ReadBarrier: func(context.Context) error { return nil },
			Leader:      func() string { return NodeID },
		})
	}
}

func (s *Swarm) currentState() State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

// errMember has the daemon's words, because the client rewrites the command in them.
var errMember = errdefs.ErrUnavailable.WithMessage(
	`This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.`)

var errNoAddress = errdefs.ErrInvalidArgument.WithMessage("that is no address")

// Init implements [httpapi.Swarm].
func (s *Swarm) Init(ctx context.Context, r swarm.InitRequest) (string, error) {
	if s.currentState() != Outside {
		return "", errMember
	}

	s.Become(Manager)
	record := s.Store.Snapshot().Swarm()
	spec := record.Spec
	spec.EncryptionConfig.AutoLockManagers = r.AutoLockManagers
	return NodeID, s.Control.UpdateSwarm(ctx, record.Version.Index, spec, control.RotateFlags{})
}

// Join implements [httpapi.Swarm]. It always fails.
func (*Swarm) Join(_ context.Context, r swarm.JoinRequest) error {
	return errdefs.ErrUnavailable.WithMessage("no manager is at " + strings.Join(r.RemoteAddrs, ", "))
}

// Leave implements [httpapi.Swarm]. It needs force.
func (s *Swarm) Leave(_ context.Context, force bool) error {
	if !force {
		return errdefs.ErrUnavailable.WithMessage("the last manager leaves only by force")
	}

	s.Become(Outside)
	return nil
}

// Unlock implements [httpapi.Swarm].
func (s *Swarm) Unlock(_ context.Context, r swarm.UnlockRequest) error {
	if s.currentState() != Locked {
		return errdefs.ErrConflict.WithMessage("swarm is not locked")
	}

	key, err := pki.ParseUnlockKey(r.UnlockKey)
	if err != nil {
		return errdefs.ErrInvalidArgument.WithMessage(err.Error())
	}

	stored, ok := store.Get[*cluster.UnlockKey](s.Store.Snapshot(), cluster.SingletonID)
	if !ok || !bytes.Equal(key, stored.Bytes) {
		return errdefs.ErrUnauthenticated.WithMessage("that is another swarm's key")
	}

	s.Become(Manager)
	return nil
}

// Info implements [httpapi.Swarm].
func (s *Swarm) Info(context.Context) swarm.Info {
	state := s.currentState()
	switch state {
	case Outside:
		return swarm.Info{}
	case Locked:
		return swarm.Info{NodeID: NodeID, LocalNodeState: swarm.LocalNodeStateLocked}
	}

	return swarm.Info{
		NodeID:           NodeID,
		LocalNodeState:   swarm.LocalNodeStateActive,
		ControlAvailable: state == Manager,
		Nodes:            1,
		Managers:         1,
	}
}

// Backup implements [httpapi.Maintenance]. It breaks off if the service [FaultyService] exists.
func (s *Swarm) Backup(ctx context.Context, w io.Writer) error {
	snap, err := s.Control.Snapshot(ctx)
	if err != nil {
		return err
	}

	if _, faulty := snap.ServiceByName(FaultyService); faulty {
		_, _ = io.WriteString(w, "the first bytes") // the error below is the one to test
		return errors.New("the manager stopped")
	}

	return snap.Backup(w)
}

// BackupImages implements [httpapi.Maintenance]. It writes an archive that has an empty index.
func (s *Swarm) BackupImages(ctx context.Context, w io.Writer) error {
	if _, err := s.Control.Snapshot(ctx); err != nil {
		return err
	}

	archive := tar.NewWriter(w)
	if err := archive.WriteHeader(&tar.Header{Name: "index.json"}); err != nil {
		return err
	}
	return archive.Close()
}

// BackupImagesTo implements [httpapi.Maintenance]. It checks the place's name, and stores nothing.
func (s *Swarm) BackupImagesTo(ctx context.Context, place string) (string, error) {
	_, err := s.Control.BackupAccess(ctx, place)
	return "0123456789abcdef", err
}

// Restore implements [httpapi.Maintenance]. It checks the backup, but keeps the records that it has.
func (s *Swarm) Restore(_ context.Context, r httpapi.RestoreRequest, backup io.Reader) (string, error) {
	if s.currentState() != Outside {
		return "", errMember
	}
	if strings.Contains(r.AdvertiseAddr, "/") {
		return "", errNoAddress
	}
	if _, err := store.ReadBackup(backup); err != nil {
		return "", errdefs.ErrInvalidArgument.WithMessage(err.Error())
	}

	s.Become(Manager)
	return NodeID, nil
}

// Readdress implements [httpapi.Maintenance]. It refuses an address that is empty or has a slash, and changes nothing.
func (s *Swarm) Readdress(ctx context.Context, advertise string) error {
	if _, err := s.Control.Snapshot(ctx); err != nil {
		return err
	}
	if advertise == "" || strings.Contains(advertise, "/") {
		return errNoAddress
	}
	return nil
}
