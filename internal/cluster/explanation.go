package cluster

import (
	"time"

	"shoal.dev/shoal/internal/lib/verdict"
)

// Explanation is the scheduler's current view of a service: where its next task would go, why other nodes are
// rejected, why tasks are pending and how tasks failed. It is computed on request and never stored.
type Explanation struct {
	ServiceID   string
	ServiceName string
	// Rebalancing is true while a rebalance requested by a user is in progress.
	Rebalancing bool
	// RebalanceNote says what the service's storage means for a rebalance.
	RebalanceNote string `json:",omitempty"`
	// Nodes lists the eligible nodes in order of preference, followed by the rejected ones.
	Nodes []NodeVerdict
	// Waiting groups the tasks that should run but have no node by reason, most frequent first.
	Waiting []WaitingTasks
	// Failures groups the failed and rejected tasks in the history by node, error and exit code, latest first.
	Failures []TaskFailures
	// Findings says what is wrong with the service, the most telling first.
	Findings []Finding `json:",omitempty"`
	// Data describes where the service's volumes are, or that they would be left behind.
	Data []string `json:",omitempty"`
	// Image describes the checks of the image's tag, if the service follows it.
	Image []string `json:",omitempty"`
	// RolledBack lists the digests of that tag that no check takes again.
	RolledBack []string `json:",omitempty"`
	// Sleep says that the service is asleep, or why it is not. It is empty for a service that never sleeps.
	Sleep string `json:",omitempty"`
	// Canary is set while an update with canaries is under way. Only the leader fills in its Standing.
	Canary *CanaryProgress `json:",omitempty"`
}

// CanaryProgress tells how far an update with canaries is. The leader computes it on request.
type CanaryProgress struct {
	// Canary is the service's record of the update. Its StartedAt is zero while the service waits for its hooks or has
	// no replicas.
	Canary
	// Standing holds the counts and the time since the canary phase began or the leader changed. It is zero after a
	// promotion.
	Standing verdict.Standing
	// Running counts the canaries that run.
	Running int
	// PromoteAfter is the value of Standing.Watched at which the canaries are promoted, or 0 if only a user does that.
	PromoteAfter time.Duration
	// Message is that of the service's UpdateStatus.
	Message string `json:",omitempty"`
}

// NodeVerdict is the scheduler's assessment of a node for a service's next task.
type NodeVerdict struct {
	ID       string
	Hostname string
	// Filter names the first filter that rejects the node: "ready", "disk", "resources", "privileges", "version",
	// "gpus", "plugins", "encryption", "constraints", "platform", "ports", "max replicas" or "data". It is "" if the
	// node passes all.
	Filter string `json:",omitempty"`
	// Refusal explains the rejection: what the task requires and what the node has.
	Refusal string `json:",omitempty"`
	// Rank is the node's position in order of preference, starting at 1, or 0 if it is rejected.
	Rank int `json:",omitempty"`
	// Score determines the rank. Its fields are compared in order, and lower is better.
	Score NodeScore
}

// NodeScore holds the values by which nodes are ranked.
type NodeScore struct {
	// Failures counts the service's recent task failures on the node. Avoided is true if there are so many that the
	// node is chosen last.
	Failures int
	Avoided  bool
	// UnsupportedLimits names the service's limits that the node cannot enforce. Other nodes are chosen first.
	UnsupportedLimits []string `json:",omitempty"`
	// Spread holds the node's group for each placement preference, outermost first.
	Spread []SpreadGroup `json:",omitempty"`
	// Own counts this service's tasks on the node, and Tasks the tasks of all services.
	Own   int
	Tasks int
}

// SpreadGroup is the set of nodes that share a label value, within the groups of the preceding preferences.
type SpreadGroup struct {
	Label string
	Value string
	// Tasks counts the service's tasks in the group.
	Tasks int
}

// WaitingTasks groups tasks that are pending for the same reason.
type WaitingTasks struct {
	Reason string
	Tasks  []string // IDs
}

// TaskFailures groups failed tasks with the same node, error and exit code.
type TaskFailures struct {
	NodeID   string
	Hostname string
	State    string
	Err      string
	ExitCode int
	Count    int
	// Last is the time of the latest failure, by the node's clock. LastTask is the task that failed then.
	Last     time.Time
	LastTask string
}
