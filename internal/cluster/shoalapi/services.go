package shoalapi

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// ServiceScale describes a service's autoscaling settings and status.
type ServiceScale struct {
	ServiceID   string
	ServiceName string
	Min         uint64
	Max         uint64
	CPU, Memory float64 `json:",omitempty"` // targets, in percent
	Connections float64 `json:",omitempty"` // target, in new connections per second per task
	UpWindow    string
	DownWindow  string
	Tolerance   float64
	Replicas    uint64
	// Wanted is the count last computed from usage. Why is the leader's current explanation.
	Wanted    uint64
	Why       string `json:",omitempty"`
	ChangedAt time.Time
	Decisions []cluster.ScaleDecision // the most recent, oldest first
}

// JobSchedule describes a job's schedule and its recent runs.
type JobSchedule struct {
	ServiceID   string
	ServiceName string
	Schedule    string // as the user wrote it
	Timezone    string `json:",omitempty"`
	Concurrency string
	Deadline    string
	Suspended   bool             `json:",omitempty"`
	Next        time.Time        `json:"Next,omitzero"`
	Runs        []cluster.JobRun // the most recent, oldest first
}

// RunStarted is the response of [PathServiceRun].
type RunStarted struct {
	Run uint64 // the run's number
}
