package cluster

import (
	"net/url"
	"strconv"
	"strings"
)

const (
	// LabelReadyPath is the path that a deploy requests from a service's tasks instead of each route's own, or "off".
	LabelReadyPath = "shoal.ready.path"
	// LabelReadyHTTP lists container ports that serve plain HTTP, which a deploy requests even without a route.
	LabelReadyHTTP = "shoal.ready.http"
	// ReadyPathOff is the value of [LabelReadyPath] that turns the requests off.
	ReadyPathOff = "off"

	// MaxCheckedRoutes limits the requests of one [RouteCheck], and MaxCheckedPath the bytes of their paths.
	MaxCheckedRoutes = 8
	MaxCheckedPath   = 256
)

// RouteCheck is a rollout's check that the routes of one service still answer. Package readiness owns it.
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
	// Address is the route's HOST[/PATH], or :PORT without a route. By it, a request is recognized in another revision.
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

// ListHTTPPorts returns the ports of [LabelReadyHTTP].
func ListHTTPPorts(serviceLabels map[string]string) (ports []uint16, _ error) {
	value, ok := serviceLabels[LabelReadyHTTP]
	if !ok {
		return nil, nil
	}

	for word := range strings.SplitSeq(value, ",") {
		port, err := strconv.ParseUint(strings.TrimSpace(word), 10, 16)
		if err != nil || port == 0 || len(ports) == MaxCheckedRoutes {
			return nil, invalidArgument("invalid value %q of label %s: must be up to %d container ports, "+
				"such as 80,8000", value, LabelReadyHTTP, MaxCheckedRoutes)
		}
		ports = append(ports, uint16(port))
	}
	return ports, nil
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
