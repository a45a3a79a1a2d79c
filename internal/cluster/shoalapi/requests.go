package shoalapi

import "shoal.dev/shoal/internal/lib/usage"

// PathRequests returns [Requests], of one service with the parameter "service". Their history is at [PathMetrics].
const PathRequests = Prefix + "/requests"

// Requests tells what the edges have counted in the last minute.
type Requests struct {
	// Seconds is the time for which there are counts. With 0, nothing is known.
	Seconds int
	// Services lists those with a route, by name.
	Services []ServiceRequests
	// Missing lists the nodes whose edge's counts are not included.
	Missing []usage.Missing
}

// ServiceRequests holds the requests of a service.
type ServiceRequests struct {
	ID    string
	Name  string
	Stack string `json:",omitempty"`
	RequestFigures
	// Versions lists those with running tasks or with requests, the oldest first.
	Versions []VersionRequests
}

// VersionRequests holds the requests of one version of a service.
type VersionRequests struct {
	// Version is "" for the requests that the edge answered without trying a task.
	Version string
	// Current marks the version of the service's spec.
	Current bool `json:",omitempty"`
	Canary  bool `json:",omitempty"`
	RequestFigures
}

// RequestFigures sums up requests. A value is null if it is unknown, as the latency is without requests.
type RequestFigures struct {
	// Tasks is the number of running tasks.
	Tasks int
	// Requests is the number of responses, and Errors that of those with a status from 500.
	Requests, Errors uint64
	PerSecond        usage.Value
	ErrorShare       usage.Value // from 0 to 1
	P50, P95, P99    usage.Value // seconds until the response's header
}
