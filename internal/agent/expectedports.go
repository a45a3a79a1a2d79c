package agent

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// furtherPortPatience is how long a task that already works in part may take to open its other expected ports. The
// program may open them only on demand, and its first port must not stay without traffic for long.
const furtherPortPatience = 10 * time.Second

// verdictTime is how long a rollout may need to act on [cluster.Startup.HasMissedPorts].
const verdictTime = 3 * time.Second

// expectedPorts returns the ports for which the task waits a limited time; see [cluster.Task.ExpectedPorts].
func expectedPorts(t *cluster.Task) []uint16 {
	if t.Readiness == nil || !t.Readiness.AwaitsPorts {
		return nil
	}
	if !hasPublicPorts(t) {
		return t.ExpectedPorts()
	}

	// The service may have dropped a port since.
	return slices.DeleteFunc(slices.Clone(t.ExpectedPorts()), func(port uint16) bool {
		return !slices.Contains(t.Readiness.Published, port)
	})
}

func hasPublicPorts(t *cluster.Task) bool {
	return len(t.Readiness.Routed)+len(t.Readiness.Published) > 0
}

// checkExpectedPorts returns a finding for the first expected port that the task is known not to serve, or nil.
func checkExpectedPorts(t *cluster.Task) *cluster.Finding {
	for _, port := range expectedPorts(t) {
		finding := t.ExplainFormerPort(port)
		if hasPublicPorts(t) {
			finding = t.CheckPorts(nil, []uint16{port})
		}
		if finding != nil {
			return finding
		}
	}
	return nil
}

// watchLoopback notes the work of a task that listens only on loopback, and returns a finding while that work goes on.
// Such a task may be a temporary server that loads its first data, so "bind to 0.0.0.0" would be wrong advice.
func (m *monitor) watchLoopback(t *cluster.Task) *cluster.Finding {
	if !t.ListensOnlyOnLoopback() {
		return nil
	}

	m.loopbackWorkAt = m.activity.workedAt
	if time.Since(m.loopbackWorkAt) >= cluster.RestTime {
		return nil
	}

	message := fmt.Sprintf("is still busy, and so far listens only on %s", t.Sockets.Listening[0])
	return &cluster.Finding{Kind: cluster.FindingNotListening, Message: message}
}

// waitedSince returns how long the task has had for its ports since start. Its work on loopback starts the wait anew.
func (m *monitor) waitedSince(start time.Time) time.Duration {
	return min(time.Since(start), time.Since(m.loopbackWorkAt))
}

// hasWaitedForExpectedPorts reports whether a task that lacks an expected port must do without it.
func (m *monitor) hasWaitedForExpectedPorts(t *cluster.Task) bool {
	worksInPart := servesClients(t) || m.health.isHealthy()
	if worksInPart && m.worksSince.IsZero() {
		m.worksSince = time.Now()
	}

	return m.isOutOfPatience(t) || (worksInPart && m.waitedSince(m.worksSince) >= furtherPortPatience)
}

// awaitsVerdict reports whether a task that may have moved its port stays starting a little longer, so that its rollout
// can fail it. Once it counts as running, the connections that wait for the service are refused.
func (m *monitor) awaitsVerdict(t *cluster.Task) bool {
	if m.waitedSince(m.worksSince) >= furtherPortPatience+verdictTime || m.isOutOfPatience(t) {
		return false
	}

	isNew := func(port uint16) bool { return !slices.Contains(expectedPorts(t), port) }
	hasReplacedPort := !hasPublicPorts(t) && slices.ContainsFunc(t.ListServedPorts(), isNew)
	return hasReplacedPort || (hasListener(t.Sockets) && !servesClients(t))
}

// servesClients reports whether the task serves the ports that it must serve, or at least one of its expected ports.
func servesClients(t *cluster.Task) bool {
	routed, awaited := awaitedPorts(t)
	servesAwaitedPorts := len(routed)+len(awaited) > 0 && t.CheckPorts(routed, awaited) == nil
	return servesAwaitedPorts || slices.ContainsFunc(expectedPorts(t), t.Serves)
}

func (m *monitor) isOutOfPatience(t *cluster.Task) bool {
	return m.waitedSince(m.startedAt) >= cluster.PortPatience || time.Since(m.startedAt) >= readyTimeout(t)
}

// readyTimeout returns how long a task that has a [cluster.Readiness] may take to start.
func readyTimeout(t *cluster.Task) time.Duration {
	return cmp.Or(t.Readiness.Timeout, cluster.DefaultReadyTimeout)
}
