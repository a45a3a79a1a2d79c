package shoalapi

import (
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// PathStackProgress returns a [StackProgress]. The query known lists the digests of the parts that the client has,
// separated by commas. While those are the current parts, the response waits for up to [ProgressWait].
const PathStackProgress Pattern = Prefix + "/stacks/{id}/progress"

// ProgressWait is how long a request for [PathStackProgress] waits for a change.
const ProgressWait = 5 * time.Second

// StackProgress is the difference between the state of a stack and what a client knows of it.
type StackProgress struct {
	// Parts lists the parts that the client lacks. A service with an outage is always listed.
	Parts []ProgressPart `json:",omitempty"`
	// Outdated lists the known digests that no part has any longer.
	Outdated []string `json:",omitempty"`
}

// ProgressPart is either a stack without its services, or one of those services.
type ProgressPart struct {
	// Digest changes with the content, except for the durations of an outage.
	Digest string
	// Stack is the brief state of the stack.
	Stack *Stack `json:",omitempty"`
	// State is the state of a service.
	State *StackService `json:",omitempty"`
	// Service is that service with its counts of tasks, once it exists.
	Service *swarm.Service `json:",omitempty"`
	// Tasks lists the tasks that have its current spec.
	Tasks []swarm.Task `json:",omitempty"`
}
