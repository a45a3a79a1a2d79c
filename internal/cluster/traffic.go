package cluster

import "github.com/moby/moby/api/types/swarm"

// A running task gets new connections for as long as it is meant to run. This file has the exceptions: bad health,
// and two that its node asks for while it stops the container.

// StopPhase is what a node reports about the stop of a task's container. Most stops need no report.
type StopPhase string

// The values of [StopPhase].
const (
	// StopPending means that the node is about to end the container, and waits until no new connection can arrive.
	StopPending StopPhase = "pending"
	// StopIgnored means that the program has not noticed its stop signal, and goes on serving until it is killed.
	StopIgnored StopPhase = "ignored"
)

// Traffic is the service planner's answer to a [StopPhase]. The zero value makes no exception.
type Traffic uint8

// The values of [Traffic].
const (
	// TrafficWithheld keeps new connections from a task that is unhealthy, or whose container a user is restarting.
	TrafficWithheld Traffic = iota + 1
	// TrafficExtended gives new connections to a stopping task, because its service has no other.
	TrafficExtended
)

// TakesConnections reports whether nodes send new connections to the task, if they can reach its node.
func (t *Task) TakesConnections() bool {
	isWanted := t.WantsToRun() && t.Traffic != TrafficWithheld
	return t.Status.State == swarm.TaskStateRunning && (isWanted || t.Traffic == TrafficExtended)
}
