package shoalapi

import "shoal.dev/shoal/internal/cluster/intent"

// PathVerdicts lists a [Verdict] for each service, by name. The query stack=NAME limits it to one stack. Versions up to
// 0.6 lack the route.
const PathVerdicts = Prefix + "/verdicts"

// Health is how far a service is as it should be.
type Health string

// The values of [Health].
const (
	// HealthOK means that the service has all its tasks, or rightly runs none, as when it is asleep or stopped.
	HealthOK Health = "ok"
	// HealthPending means that tasks are missing as planned, as during a start or a restore.
	HealthPending Health = "pending"
	// HealthDegraded means that the service has a problem, but is not down.
	HealthDegraded Health = "degraded"
	// HealthDown means that the service should serve and does not, or that most of its requests fail.
	HealthDown Health = "down"
)

// The words in [Verdict.State] for which the service's intent has none.
const (
	StateDown         = "down"
	StateFailing      = "failing" // its tasks run, and most of its requests fail
	StateDegraded     = "degraded"
	StateRestarting   = "restarting"
	StateUpdatePaused = "update paused"
	StateRolledBack   = "rolled back"
	StateCanary       = "canary"
	StateUpdating     = "updating"
	StateDone         = "done" // its tasks have completed

	// Only a job has these.
	StateRunning   = "running"
	StateStuck     = "stuck"
	StateFailed    = "failed"
	StateScheduled = "scheduled"
	StateSuspended = "suspended"
)

// Verdict says whether a service is as it should be. The commands, the console, the alerts and Prometheus all show it.
type Verdict struct {
	// ID and Name are those of the service. Stack is empty if it belongs to none.
	ID, Name string
	Stack    string `json:",omitempty"`
	// Intent is what the service should be doing, and why.
	Intent intent.Intent
	// Health is for programs. State is a word for people, such as "up", "asleep" or "down". Later versions may add
	// words.
	Health Health
	State  string
	// Problem continues the service's name, as in "has 0 of 2 tasks", and Cause says why, if that is known. Both are
	// empty unless Health is "degraded" or "down".
	Problem string `json:",omitempty"`
	Cause   string `json:",omitempty"`
	// Rule names the alert rule that reports the Problem.
	Rule string `json:",omitempty"`
	// Running and Wanted count replicas. One that has completed, or is asleep and can wake, is not wanted.
	Running, Wanted int
}

// DescribeProblem returns the Problem with its Cause, or "".
func (v Verdict) DescribeProblem() string {
	if v.Cause == "" {
		return v.Problem
	}
	return v.Problem + ": " + v.Cause
}
