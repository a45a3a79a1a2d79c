package shoalapi

import "time"

// PathStackOperations takes the POST of an [OperationRequest], and returns an [OperationPlan]. A GET with the query
// operation=ID returns an [OperationProgress].
const PathStackOperations Pattern = Prefix + "/stacks/{id}/operations"

// OperationRequest asks the leader to start, stop, restart or remove a stack or some of its services.
type OperationRequest struct {
	// Kind is "start", "stop", "restart" or "remove".
	Kind string
	// Services has names as in the Compose file, or full names. Without any, the operation is about the whole stack.
	Services []string `json:",omitempty"`
	// OnlyPlans changes nothing. The plan then has its refusals among its findings, instead of failing the request.
	OnlyPlans bool `json:",omitempty"`
	// Allow accepts the findings whose remedies name these values.
	Allow []string `json:",omitempty"`
	// Timeout limits the wait for each stage. The default is 5 minutes.
	Timeout time.Duration `json:",omitempty"`
}

// OperationPlan says what an operation does.
type OperationPlan struct {
	// ID is empty if there is nothing to wait for, as after OnlyPlans.
	ID string `json:",omitempty"`
	// Stages run one after the other.
	Stages   [][]OperationStep `json:",omitempty"`
	Findings []PlanFinding     `json:",omitempty"`
}

// OperationStep is one change of an operation.
type OperationStep struct {
	// Action is "start", "stop", "restart" or "remove".
	Action string
	// Object is "service", "secret", "config" or "network", and Name its full name.
	Object, Name string
}

// OperationProgress says how far an operation has come.
type OperationProgress struct {
	// State is "running", "done" or "failed".
	State string
	// Reason says what a running operation waits for, or why it has failed.
	Reason string `json:",omitempty"`
}
