package cluster

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// KindOperation is a start, stop, restart or removal of a stack that the leader is carrying out.
const KindOperation Kind = "operation"

// Operation holds a plan and how far it has come, so that it finishes although its client or the leader dies. The
// record stays a while after the end, so that the client can learn the outcome.
type Operation struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Stack  string
	Action OperationAction
	// Author is whose roles each step needs, also when its turn comes.
	Author Author
	// BaseIndex is the last entry of the log before the request.
	BaseIndex uint64
	// Stages run one after the other.
	Stages [][]OperationStep
	// Timeout limits each wait for services. KillAfter, if set, is how long a task may take to stop.
	Timeout   time.Duration
	KillAfter *time.Duration `json:",omitempty"`

	// Made counts the steps that have been made, through all stages. MovedAt is when the last was, in swarm time.
	Made    int
	MovedAt time.Time
	// Errors has a line for each secret, config or network that could not be removed. The other steps go on.
	Errors []string `json:",omitempty"`

	// EndedAt is zero while the operation runs. It is in swarm time.
	EndedAt time.Time `json:"EndedAt,omitzero"`
	Failure string    `json:",omitempty"`
	// DownNodes has the host names of the nodes whose tasks were not awaited.
	DownNodes []string `json:",omitempty"`
}

// OperationAction is what an [Operation] or one of its steps does.
type OperationAction string

// The values of [OperationAction].
const (
	OperationStart   OperationAction = "start"
	OperationStop    OperationAction = "stop"
	OperationRestart OperationAction = "restart"
	OperationRemove  OperationAction = "remove"
	// OperationAwait is only a step. It changes nothing, and waits for a service that was started already.
	OperationAwait OperationAction = "await"
	// OperationKeep is only a step. It stands for a secret or a history that a stack's removal leaves for the data.
	OperationKeep OperationAction = "keep"
)

// EndsTasks reports whether the action leaves its services without tasks.
func (a OperationAction) EndsTasks() bool { return a == OperationStop || a == OperationRemove }

// OperationStep is one change of an [Operation].
type OperationStep struct {
	Action OperationAction
	// Object is "service", "secret", "config", "network", "volume", "follow" for a Git deployment, "preview" or
	// "stack". To start a stack wakes it, to keep it sets its revisions aside, and to remove it deletes them.
	Object Kind
	// Name is the object's full name, or the source of a Git deployment.
	Name string
	// ID is the object's. For a volume it is that of the node with the data, and Node is that node's host name.
	ID   string `json:",omitempty"`
	Node string `json:",omitempty"`
	// Replicas is the number with which a stopped service starts.
	Replicas uint64 `json:",omitempty"`
	// KeptFor is the value of the label shoal.kept for a secret that is kept.
	KeptFor string `json:",omitempty"`
	// KeepsImages means that the next deploy of a removed stack gives each tag the image that it has now.
	KeepsImages bool `json:",omitempty"`
}

// Steps returns the steps of all stages, in order.
func (o *Operation) Steps() []OperationStep { return slices.Concat(o.Stages...) }

// IsRunning reports whether the leader still works on the operation.
func (o *Operation) IsRunning() bool { return o.EndedAt.IsZero() }

// IsRemovingStack reports whether the operation removes a whole stack, and has yet to delete it or its data.
func (o *Operation) IsRemovingStack() bool {
	return o.IsRunning() && slices.ContainsFunc(o.Steps()[o.Made:], func(step OperationStep) bool {
		return o.Action == OperationRemove && (step.Object == KindStack || step.Object == KindVolume)
	})
}

// Subject returns the stack as both name and stack.
func (o *Operation) Subject() (name, stack string) { return o.Stack, o.Stack }

func (*Operation) Kind() Kind                 { return KindOperation }
func (o *Operation) Key() string              { return o.ID }
func (o *Operation) GetMeta() *swarm.Meta     { return &o.Meta }
func (o *Operation) GetStateVersion() *uint64 { return &o.StateVersion }
func (o *Operation) Clone() Object            { return deepCopy(o) }

// MergeState does nothing, because the record has no state part.
func (*Operation) MergeState(Object) {}
