package cluster

import (
	"net/url"
	"strings"
)

const (
	// LabelReadyPath is the path that a deploy requests from a service's tasks instead of each route's own, or "off".
	LabelReadyPath = "shoal.ready.path"
	// ReadyPathOff is the value of [LabelReadyPath] that turns the requests off.
	ReadyPathOff = "off"

	// MaxCheckedRoutes limits the requests of one [RouteCheck], and MaxCheckedPath the bytes of their paths.
	MaxCheckedRoutes = 8
	MaxCheckedPath   = 256
)

// RouteCheck is a rollout's check that the routes of one service still answer. Package routecheck owns it.
type RouteCheck struct {
	Service string
	// OldTask is the ID of a task that ran at the submission, if any. Its node sends it the requests of Before.
	OldTask string
	Before  []RouteRequest
	// After holds the revision's requests for the same addresses, except those at which OldTask has failed.
	After []RouteRequest `json:",omitempty"`
}

// RouteRequest is a GET request as the edge would pass it to a task.
type RouteRequest struct {
	// Address is the route's HOST[/PATH], by which it is recognized in another revision.
	Address string
	// Host is "" for the task's own address. Path is escaped, and may have a query.
	Host string `json:",omitempty"`
	Path string
	// Port, PrefersExposed and Scheme say how to reach the task; see [RoutedPort].
	Port           uint16
	PrefersExposed bool `json:",omitempty"`
	Scheme         string
	// IsSecure means that visitors come by HTTPS.
	IsSecure bool `json:",omitempty"`
}

// Baseline asks a node which routes its task fails before a rollout changes anything.
type Baseline struct {
	// Rollout is the [Rollout.BaseIndex].
	Rollout  uint64
	Requests []RouteRequest
}

// FailedBaseline is a node's answer to a [Baseline] with requests that have failed.
type FailedBaseline struct {
	Rollout uint64
	// Indexes point into [Baseline.Requests].
	Indexes []int
}

func validateReadyPath(serviceLabels map[string]string) error {
	value, ok := serviceLabels[LabelReadyPath]
	if !ok || value == ReadyPathOff {
		return nil
	}

	_, err := url.ParseRequestURI(value)
	if err != nil || !strings.HasPrefix(value, "/") || strings.Contains(value, " ") || len(value) > MaxCheckedPath {
		return invalidArgument("invalid value %q of label %s: must be off, or a path such as /login, "+
			"of at most %d bytes", value, LabelReadyPath, MaxCheckedPath)
	}
	return nil
}
