package shoalapi

import (
	"time"
)

// SwarmHealth is one manager's view of the health of all managers.
type SwarmHealth struct {
	// Status is StatusOK, StatusDegraded or StatusNoQuorum. Reasons explains any status other than StatusOK.
	Status  string
	Reasons []string
	// BrokenTunnels is the number of Reasons that are about tunnels between nodes, which the managers do not need.
	BrokenTunnels int `json:",omitempty"`
	// Warnings lists settings that are probably wrong but may be intended.
	Warnings []string `json:",omitempty"`
	// Leader is the leader's node ID, or "" if there is none.
	Leader string
	// Epoch advances with every `swarm init --force-new-cluster` and every restore from a backup.
	Epoch uint64
	// Level is the level of the oldest release that can read the cluster state.
	Level int

	Voters    int // managers with a vote in Raft
	Quorum    int // voters needed for a majority
	Reachable int // voters that responded
	Tolerance int // reachable voters that can be lost without losing quorum

	Managers []ManagerHealth
}

// The values of SwarmHealth.Status.
const (
	StatusOK       = "ok"
	StatusDegraded = "degraded"
	StatusNoQuorum = "no quorum"
)

// ManagerHealth describes one manager. The fields from Lag on are unknown if it is unreachable.
type ManagerHealth struct {
	ID        string
	Hostname  string
	Addr      string
	Voter     bool
	Leader    bool
	Reachable bool
	// Lag is the number of log entries by which it trails the most advanced manager.
	Lag uint64
	// LastContact is the time since it last heard from the leader, in nanoseconds, or negative if it never has.
	LastContact time.Duration
	// CertificateNotAfter is when its certificate expires. CertificateLate is true if renewal is overdue.
	CertificateNotAfter time.Time
	CertificateLate     bool
	// DiskFree and DiskTotal describe the disk that holds its state, in bytes.
	DiskFree  uint64
	DiskTotal uint64
	// ClockOffset is how far its clock is ahead of the responding manager's, in nanoseconds, give or take network
	// latency.
	ClockOffset time.Duration
}

// NetworkCheck compares the swarm's network records with the actual state of the nodes.
type NetworkCheck struct {
	// Networks has an entry for each network and each node that it is on.
	Networks []NetworkOnNode
	// Silent lists the nodes that are not down but did not respond. Down lists the nodes that were skipped.
	Silent []UncheckedNode
	Down   []UncheckedNode
	// Tunnels holds the ways of the nodes behind NAT, each tried with packets.
	Tunnels []Tunnel `json:",omitempty"`
	// Warnings lists settings that are probably wrong but may be intended.
	Warnings []string `json:",omitempty"`
}

// NetworkOnNode is the result for one network on one node. Differences is empty if the records, the configuration
// sent to the node and its kernel agree. ID and Name are "" for node state outside any swarm network.
type NetworkOnNode struct {
	ID          string
	Name        string
	NodeID      string
	Hostname    string
	Differences []string
}

// UncheckedNode is a node that could not be checked, with the reason.
type UncheckedNode struct {
	NodeID   string
	Hostname string
	Why      string
}
