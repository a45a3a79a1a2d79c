package shoalapi

import (
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// PathServiceSteps answers GET with the [Steps] of the service {id}.
const PathServiceSteps Pattern = Prefix + "/services/{id}/steps"

// HeaderRollback marks a service's update as the return to an earlier spec, if its value is "true". Such an update
// ends a hold and runs no step.
const HeaderRollback = "Shoal-Rollback"

// Steps describes what stands between a service's template and its tasks.
type Steps struct {
	// Held is true while the service's tasks keep their earlier template.
	Held bool
	// WaitsFor names what the hold waits for before any step: services, and the step of an earlier update.
	WaitsFor []string `json:",omitempty"`
	// BlockedBy names the service, among those and their own dependencies, that has failed. The hold then lasts until
	// that one is updated or this one is rolled back.
	BlockedBy string `json:",omitempty"`
	// Steps holds the pre_start steps of the latest attempt that have been started, in order. They remain after the
	// hold has ended.
	Steps []Step `json:",omitempty"`
}

// Step is one execution of a pre_start step.
type Step struct {
	// Number is the step's place in its list, from 1.
	Number int
	// Command is shortened to fit a line.
	Command string
	// SpecVersion is the service's version when the step was started.
	SpecVersion uint64
	// Task is the ID of the side task, which has the step's logs.
	Task string
	// Node is a host name, or empty until the task has a node.
	Node  string `json:",omitempty"`
	State swarm.TaskState
	// Started is when the task was created. Ended is zero until it has ended.
	Started time.Time
	Ended   time.Time `json:",omitzero"`
	// Waiting is why the task has not started, if something is in its way.
	Waiting string `json:",omitempty"`
	// Failure is why the step has failed, as "exit 1" or "its node is down". It is empty otherwise.
	Failure  string `json:",omitempty"`
	ExitCode int    `json:",omitempty"`
}
