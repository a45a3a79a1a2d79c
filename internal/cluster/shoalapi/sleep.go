package shoalapi

import (
	"time"

	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/lib/timespec"
)

const (
	// PathStackSleep returns a [StackSleep]. A POST puts the stack to sleep, although it has not been idle for long.
	PathStackSleep Pattern = Prefix + "/stacks/{id}/sleep"
	// PathStackWake takes a POST that wakes the stack, if it is asleep. With the query force=1 it does not wait for
	// memory.
	PathStackWake Pattern = Prefix + "/stacks/{id}/wake"
)

// SleepState is how far a stack is asleep.
type SleepState string

// The states of a stack that may sleep.
const (
	Awake         SleepState = "awake"
	FallingAsleep SleepState = "falling asleep" // some of its tasks have yet to stop
	Asleep        SleepState = "asleep"
	Waking        SleepState = "waking"         // it waits for memory, or some of its tasks have yet to start
	UnableToWake  SleepState = "unable to wake" // its tasks are stopped, and a request would not start them
)

// StackSleep describes the sleep of a stack.
type StackSleep struct {
	State SleepState
	// Services names the services that sleep together. It is empty for a stack that never sleeps.
	Services []string `json:",omitempty"`
	// After is how long the stack must be idle before it sleeps.
	After time.Duration `json:",omitempty"`
	// Since is when the stack fell asleep or was asked to wake. It is zero while the stack is awake.
	Since time.Time `json:",omitzero"`
	// Cause says what wakes the stack.
	Cause sleep.Cause `json:",omitempty"`
	// Reason says why the stack is still awake, or cannot wake yet.
	Reason string `json:",omitempty"`
	// Trouble says why the stack is down, because it cannot wake.
	Trouble string `json:",omitempty"`
}

// String returns a clause such as "asleep, until the next request".
func (s StackSleep) String() string {
	switch {
	case s.Trouble != "":
		return "down, and cannot wake: " + s.Trouble
	case s.State == Asleep:
		return "asleep, until the next request"
	case s.State == Waking && s.Reason != "":
		return "waiting to wake for " + string(s.Cause) + ", because " + s.Reason
	case s.State == Waking:
		return "waking for " + string(s.Cause)
	case s.State == Awake && s.Reason != "":
		return "awake, because " + s.Reason
	case s.State == Awake:
		return "awake, until it has been idle for " + timespec.Format(s.After)
	}
	return string(s.State)
}
