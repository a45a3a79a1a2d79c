package cluster

import (
	"net/netip"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/cluster/sleep"
)

// Swarm holds the swarm's settings, join tokens and public CA certificate. The epoch, level, switch, TLSInfo and
// rotation flag are its state part.
type Swarm struct {
	swarm.Swarm
	StateVersion uint64 `json:",omitempty"`
	// Epoch identifies the current branch of the swarm's history. It advances with --force-new-cluster, with a
	// restore, and when the only manager returns from a snapshot; see [NextEpoch]. Agents reject managers with a lower
	// epoch.
	Epoch uint64 `json:",omitempty"`
	// LongestCert is the longest certificate expiry ever configured, or 0 if the setting never changed; see
	// [Swarm.CertsExpiredAt].
	LongestCert time.Duration `json:",omitempty"`
	// Level is the [Level] that a manager needs to read the records. It never falls.
	Level int `json:",omitempty"`
	// NextMigration is the number of the next step of package migrate while an upgrade is being finished, or else 0.
	NextMigration int `json:",omitempty"`
	// Switch tells how far the switch to encryption is, or how the last one failed.
	Switch Switch `json:"Switch,omitzero"`
	// Restore is set if the swarm was restored from a backup place.
	Restore *Restore `json:",omitempty"`
}

// Node is a member of the swarm. Spec, Index, DataPathAddr and IngressAddr are its spec part; the rest is state.
type Node struct {
	swarm.Node
	StateVersion uint64 `json:",omitempty"`
	// Index is a number from 1 to 65535, made unique in the swarm by a claim. The ingress network uses it as the
	// node's conntrack zone and mark.
	Index uint16 `json:",omitempty"`
	// DataPathAddr is the address that tunnels between nodes use.
	DataPathAddr netip.Addr `json:"DataPathAddr,omitzero"`
	// IngressAddr is the node's own address on the ingress network.
	IngressAddr netip.Addr `json:"IngressAddr,omitzero"`
	// Level is the [Level] of the node's release.
	Level int `json:",omitempty"`
	// DiskFull is the disk usage, in percent, at which the node stopped taking tasks, or 0 if it takes them.
	DiskFull int `json:",omitempty"`
	// Encryption is how encrypted networks reach the node.
	Encryption Encryption `json:"Encryption,omitzero"`
	// Addrs holds the host's IPv4 and IPv6 addresses, sorted. It includes ::1 if the host has IPv6.
	Addrs []netip.Addr `json:",omitempty"`
	// Stop is set while [Node.IsStopped].
	Stop   NodeStop `json:"Stop,omitzero"`
	Boot   NodeBoot `json:"Boot,omitzero"`
	Uplink Uplink   `json:"Uplink,omitzero"`
	// MaintenanceUntil ends the window of a reboot or an upgrade, in swarm time. An outage that begins before then is
	// planned, however long it lasts, so the node's volumes do not fail over.
	MaintenanceUntil time.Time `json:"MaintenanceUntil,omitzero"`
	// UnsupportedLimits names the limits that the node's kernel cannot enforce: "memory", "cpus" or "pids".
	UnsupportedLimits []string `json:",omitempty"`
	// BrokenTunnel is one of the node's tunnels that fail the leader's tests, or zero.
	BrokenTunnel BrokenTunnel `json:"BrokenTunnel,omitzero"`
}

// BrokenTunnel is a tunnel to another node that loses packets.
type BrokenTunnel struct {
	// Peer is the other node's ID.
	Peer string
	// Fault describes what is wrong and what to do, with both nodes' names.
	Fault string
}

// MaxMaintenance is the furthest that [Node.MaintenanceUntil] may lie ahead.
const MaxMaintenance = 24 * time.Hour

// NodeBoot tells the machine that is a node from those that have a copy of its disk.
type NodeBoot struct {
	// ID is random, and new after each start of the machine.
	ID string
	// Clone is the address of such a machine that the managers have refused of late.
	Clone netip.Addr `json:"Clone,omitzero"`
}

// Service is a workload that a user wants to run. Spec, PreviousSpec and DefaultData are its spec part; the rest is
// state.
type Service struct {
	swarm.Service
	StateVersion uint64 `json:",omitempty"`
	// SpreadZones makes zones the default placement preference; see [Service.SpreadsOverZones]. It is set at creation,
	// so that an upgrade changes the placement of no existing service.
	SpreadZones bool `json:",omitempty"`
	// Schedule is the status of a scheduled job, and nil for other services.
	Schedule *ScheduleStatus `json:",omitempty"`
	// Rebalancing is true from a user's rebalance request until moving tasks no longer improves their spread.
	Rebalancing bool `json:",omitempty"`
	// Scale is the autoscaler's state, or nil if there is none yet. See [Service.Replicas].
	Scale *ScaleStatus `json:",omitempty"`
	// Met lists the dependencies that have been met once and are never waited for again; see
	// [Service.UnmetDependencies].
	Met []string `json:",omitempty"`
	// HookWait is set while the template waits for its pre-start hooks or its dependencies.
	HookWait *HookWait `json:"Held,omitempty"`
	// Canary is set while an update with canaries is under way.
	Canary *Canary `json:",omitempty"`
	// Pulled holds the digest that a registry has given for each image reference, with the service's own login. It
	// lets nodes get the image from each other.
	Pulled map[string]string `json:",omitempty"`
	// Tag is what the checks of the image's tag have found, or nil.
	Tag *TagStatus `json:",omitempty"`
	// Gap is set while new connections wait for the service's next task.
	Gap gap.Gap `json:",omitzero"`
	// Sleep is nil while the service is awake.
	Sleep *sleep.State `json:",omitempty"`
	// StoppedOn says where the service's tasks ran when all of them were last stopped on purpose, which deletes them. A
	// node whose disk has filled up still takes them back.
	StoppedOn []SlotNode `json:",omitempty"`
	// StoppedDuring is the [Rollout.BaseIndex] of the rollout during which the service has lost its replicas, or 0; see
	// [Service.WasStoppedDuring].
	StoppedDuring uint64 `json:",omitempty"`
	// WasOnlyOperated means that the latest updates were stops, starts or restarts of a settled service. They have left
	// the PreviousSpec as the target of a rollback, and no task is on its way from that spec.
	WasOnlyOperated bool `json:",omitempty"`
	// DefaultData applies where no [LabelData] is set. It is empty for a service that 0.1.0 has made, whose failover
	// must not change by an upgrade. No client sends it, and every update keeps it.
	DefaultData string `json:",omitempty"`
}

// SlotNode is the ID of the node on which a slot's task has run.
type SlotNode struct {
	Slot int `json:",omitempty"`
	Node string
}

// Task is one attempt to run a service's container on a node. [Task.MergeState] lists its state part.
// Everything else, including the desired state, node and addresses, is its spec part.
type Task struct {
	swarm.Task
	StateVersion uint64 `json:",omitempty"`
	// ServiceName is the service's name when the task was created; container names and hostnames derive from it. For
	// an attachment it is the container's name.
	ServiceName string `json:",omitempty"`
	// SpecVersion is the version of the service spec that the task was created from.
	SpecVersion uint64 `json:",omitempty"`
	// StartAt is the earliest start, in swarm time. It implements the restart delay. For a task that was taken back
	// after its node had been down, it is the time of that.
	StartAt time.Time `json:"StartAt,omitzero"`
	// Released is set once no node routes new connections to the task, so that it may be stopped; see
	// [Task.Draining]. It is cleared if the task is taken back, and when Traffic changes.
	Released bool `json:",omitempty"`
	// Traffic is read through [Task.TakesConnections].
	Traffic Traffic `json:",omitempty"`
	// Global marks a task of a global service or job. Its slot is its node, which is set at creation.
	Global bool `json:",omitempty"`
	// Startup is state. The small fields stand together, which saves padding in every task.
	Startup Startup `json:",omitzero"`
	// ExposedPort is the container's only exposed TCP port, or 0.
	ExposedPort uint16 `json:",omitempty"`
	// Asked and Asked6 are the IPv4 and IPv6 addresses requested for an [Attachment]. Zero means any.
	Asked  netip.Addr `json:"Asked,omitzero"`
	Asked6 netip.Addr `json:"Asked6,omitzero"`
	// HostPorts holds the service's host-mode ports as of the task's creation.
	HostPorts []swarm.PortConfig `json:",omitempty"`
	// Access holds the service's host access as of the task's creation.
	Access *Access `json:",omitempty"`
	// Attempt counts the restarts in this slot since its last update or sleep. It is 0 for the first task.
	Attempt uint64 `json:",omitempty"`
	// RunningAt and EndedAt are when the task was first reported running and terminal, in swarm time, or zero until
	// then. Status.Timestamp, by contrast, uses the node's clock and covers only the latest state.
	RunningAt time.Time `json:"RunningAt,omitzero"`
	EndedAt   time.Time `json:"EndedAt,omitzero"`
	// Data is empty until the task has run with volumes that it follows.
	Data TaskData `json:",omitempty"`
	// Refusal is why the node must not start the task. It is only sent, and never stored.
	Refusal string `json:",omitempty"`
	// Mark is the [Preview.Mark] of its volumes. It too is only sent.
	Mark string `json:",omitempty"`
	// PreviewHosts is the [Preview.HostSuffix] of the routes that it may call. It too is only sent, as a hint.
	PreviewHosts string `json:",omitempty"`
	// Side is set for a task that is no replica of its service.
	Side *Side `json:",omitempty"`
	// Moving marks a task that is being replaced by one on another node, for a rebalance or a start-first drain.
	Moving bool `json:",omitempty"`
	// Canary marks an extra task with a template in its canary phase, in a slot of its own.
	Canary bool `json:",omitempty"`
	// KeepsData makes the node keep its anonymous volumes for the slot's next task; see [WithSlotVolumes].
	// IgnoresHealthUntilReady keeps a failing health check from stopping the task until the check has passed once.
	KeepsData               bool `json:",omitempty"`
	IgnoresHealthUntilReady bool `json:"IsPatient,omitempty"`
	// Resumes marks a task that continues a replica after its sleep. Besides the Files of the earlier container, it
	// gets that container's image, anonymous volumes and log.
	Resumes bool `json:",omitempty"`

	// The flags stand together, which saves padding in every task.

	// TakesVIP makes the service's virtual addresses the task's own, so that a replica keeps its addresses. Such tasks
	// have one slot, and never run at the same time.
	TakesVIP bool `json:",omitempty"`
	// SurvivesReadyTimeout keeps the node from killing a task that is still starting at its [ReadyTimeout]. The task
	// has a changed image, whose entry point may be migrating data.
	SurvivesReadyTimeout bool `json:"IsSpared,omitempty"`
	// IsProbe marks a task that is prepared but never started, because the real container cannot be created while the
	// Predecessor runs. The task that then replaces the probe prefers its node, which is ProbedNode.
	IsProbe    bool   `json:",omitempty"`
	ProbedNode string `json:",omitempty"`
	// Predecessor is the ID of the task that keeps serving until this one is prepared, and stops before this one starts.
	// The two may therefore be given the same room on a node. It is cleared when this task is allowed to start.
	Predecessor string `json:",omitempty"`
	// Hostname is the replica's lasting host name, if the template sets none; see [KeepsIdentity].
	Hostname string `json:",omitempty"`
	// Files is zero unless the service [KeepsFiles], or the replica has slept.
	Files TaskFiles `json:",omitzero"`
	// Readiness is only sent to the node, and never stored.
	Readiness *Readiness `json:",omitempty"`
	// AwaitedPorts holds the published and proxied container ports that listened before the task's update. Like its
	// routed ports, they must listen on a reachable address before the task counts as running; see [Readiness].
	AwaitedPorts []uint16 `json:",omitempty"`
	// Recheck, when it rises, asks the node to run the task's health check at once. Rechecked, which is state, is the
	// highest such request after which a check has passed. A task without a health check always passes.
	Recheck   uint32 `json:",omitempty"`
	Rechecked uint32 `json:",omitempty"`
	// Finding is the node's reason why the task is not ready, or has failed. It is state.
	Finding *Finding `json:",omitempty"`
	// Sockets is nil unless the node has looked at what the container listens on. It is state.
	Sockets *Sockets `json:",omitempty"`

	// Expectation is nil if the task has no [Task.ExpectedPorts].
	Expectation *Expectation `json:",omitempty"`
	// Notes is state. Most tasks have none, so one pointer keeps their records small.
	Notes *TaskNotes `json:",omitempty"`
}

// Network is a swarm-wide network. Its VNI is in DriverState, its subnets in IPAMOptions; both are state.
type Network struct {
	swarm.Network
	StateVersion uint64 `json:",omitempty"`
	// Reserved holds the user's auxiliary addresses by name. They are never allocated to containers.
	Reserved map[string]netip.Addr `json:",omitempty"`
}

// Claim reserves a unique resource. It is created with expected version 0, so only one writer can succeed. Its ID
// names the resource; see the Claim* functions.
type Claim struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`
	// Owner is the ID of the record that holds the claim.
	Owner string `json:",omitempty"`
	// OwnerName names the owner in error messages.
	OwnerName string `json:",omitempty"`
	// ReleasedAt is the store version at which the owner released the claim, or 0 while it is in use. The claim is
	// deleted once no node's kernel can still be using the resource.
	ReleasedAt uint64 `json:",omitempty"`
}

func (*Swarm) Kind() Kind     { return KindSwarm }
func (*Node) Kind() Kind      { return KindNode }
func (*Service) Kind() Kind   { return KindService }
func (*Task) Kind() Kind      { return KindTask }
func (*Network) Kind() Kind   { return KindNetwork }
func (*Claim) Kind() Kind     { return KindClaim }
func (*Authority) Kind() Kind { return KindAuthority }

func (*Swarm) Key() string     { return SingletonID }
func (n *Node) Key() string    { return n.ID }
func (s *Service) Key() string { return s.ID }
func (t *Task) Key() string    { return t.ID }
func (n *Network) Key() string { return n.ID }
func (c *Claim) Key() string   { return c.ID }
func (*Authority) Key() string { return SingletonID }

func (s *Swarm) GetMeta() *swarm.Meta     { return &s.Meta }
func (n *Node) GetMeta() *swarm.Meta      { return &n.Meta }
func (s *Service) GetMeta() *swarm.Meta   { return &s.Meta }
func (t *Task) GetMeta() *swarm.Meta      { return &t.Meta }
func (n *Network) GetMeta() *swarm.Meta   { return &n.Meta }
func (c *Claim) GetMeta() *swarm.Meta     { return &c.Meta }
func (a *Authority) GetMeta() *swarm.Meta { return &a.Meta }

func (s *Swarm) GetStateVersion() *uint64     { return &s.StateVersion }
func (n *Node) GetStateVersion() *uint64      { return &n.StateVersion }
func (s *Service) GetStateVersion() *uint64   { return &s.StateVersion }
func (t *Task) GetStateVersion() *uint64      { return &t.StateVersion }
func (n *Network) GetStateVersion() *uint64   { return &n.StateVersion }
func (c *Claim) GetStateVersion() *uint64     { return &c.StateVersion }
func (a *Authority) GetStateVersion() *uint64 { return &a.StateVersion }

func (s *Swarm) Clone() Object     { return deepCopy(s) }
func (n *Node) Clone() Object      { return deepCopy(n) }
func (s *Service) Clone() Object   { return deepCopy(s) }
func (t *Task) Clone() Object      { return deepCopy(t) }
func (n *Network) Clone() Object   { return deepCopy(n) }
func (c *Claim) Clone() Object     { return deepCopy(c) }
func (a *Authority) Clone() Object { return deepCopy(a) }

// MergeState implements [Object].
func (s *Swarm) MergeState(from Object) {
	f := from.(*Swarm)
	s.Level = f.Level
	s.NextMigration = f.NextMigration
	s.Switch = f.Switch
	s.Restore = f.Restore
	s.Epoch = f.Epoch
	s.TLSInfo = f.TLSInfo
	s.RootRotationInProgress = f.RootRotationInProgress
}

// MergeState implements [Object].
func (n *Node) MergeState(from Object) {
	f := from.(*Node)
	n.Level = f.Level
	n.Description = f.Description
	n.Status = f.Status
	n.ManagerStatus = f.ManagerStatus
	n.DiskFull = f.DiskFull
	n.Encryption = f.Encryption
	n.Addrs = f.Addrs
	n.Stop = f.Stop
	n.Boot = f.Boot
	n.Uplink = f.Uplink
	n.UnsupportedLimits = f.UnsupportedLimits
	n.BrokenTunnel = f.BrokenTunnel
}

// MergeState implements [Object].
func (s *Service) MergeState(from Object) {
	f := from.(*Service)
	s.Endpoint = f.Endpoint
	s.UpdateStatus = f.UpdateStatus
	s.JobStatus = f.JobStatus
	s.Schedule = f.Schedule
	s.Rebalancing = f.Rebalancing
	s.Scale = f.Scale
	s.Met = f.Met
	s.HookWait = f.HookWait
	s.Canary = f.Canary
	s.Pulled = f.Pulled
	s.Tag = f.Tag
	s.Gap = f.Gap
	s.Sleep = f.Sleep
}

// MergeState implements [Object].
func (t *Task) MergeState(from Object) {
	f := from.(*Task)
	t.Status = f.Status
	t.RunningAt = f.RunningAt
	t.EndedAt = f.EndedAt
	t.ExposedPort = f.ExposedPort
	t.Rechecked = f.Rechecked
	t.Finding = f.Finding
	t.Sockets = f.Sockets
	t.Startup = f.Startup
	t.Notes = f.Notes
}

// SetStatus records a status that was reported at the given swarm time.
func (t *Task) SetStatus(st swarm.TaskStatus, at time.Time) {
	if st.State == swarm.TaskStateRunning && t.RunningAt.IsZero() {
		t.RunningAt = at
	}
	if Terminal(st.State) && t.EndedAt.IsZero() {
		t.EndedAt = at
	}
	t.Status = st
}

// MergeState implements [Object].
func (n *Network) MergeState(from Object) {
	f := from.(*Network)
	n.DriverState = f.DriverState
	n.IPAMOptions = f.IPAMOptions
}

// MergeState does nothing, because the record has no state part.
func (c *Claim) MergeState(Object) {}

// MergeState does nothing, because the record has no state part.
func (a *Authority) MergeState(Object) {}

// Address returns the task's IPv4 address on the network, or the zero address.
func (t *Task) Address(networkID string) netip.Addr {
	if all := t.Addresses(networkID); len(all) > 0 {
		return all[0].Addr()
	}
	return netip.Addr{}
}

// Addresses returns the task's addresses on the network, one per family, IPv4 first.
func (t *Task) Addresses(networkID string) []netip.Prefix {
	for _, a := range t.NetworksAttachments {
		if a.Network.ID == networkID {
			return a.Addresses
		}
	}
	return nil
}

// Address6 returns the task's IPv6 address on the network, or the zero address.
func (t *Task) Address6(networkID string) netip.Addr {
	for _, a := range t.Addresses(networkID) {
		if a.Addr().Is6() {
			return a.Addr()
		}
	}
	return netip.Addr{}
}

// Name returns the task's display name without its ID: SERVICE.SLOT or, as in Docker, SERVICE.NODE for slot 0. An
// attachment has its container's name, and a side task has [Side.String] in place of the slot.
func (t *Task) Name() string {
	if t.IsAttachment() {
		return t.ServiceName
	}
	if t.IsSide() {
		return t.ServiceName + "." + t.Side.String()
	}
	if t.Slot == 0 {
		return t.ServiceName + "." + t.NodeID
	}
	return t.ServiceName + "." + strconv.Itoa(t.Slot)
}

// SlotClaim returns the ID of the claim on the task's slot. A side task's is its own, and names no record.
func (t *Task) SlotClaim() string {
	if t.IsSide() {
		return ClaimSlotPrefix(t.ServiceID) + t.ID
	}
	if t.Global {
		return ClaimSlotNode(t.ServiceID, t.NodeID)
	}
	return ClaimSlot(t.ServiceID, t.Slot)
}
