package observe

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

const setupHint = `  It gets no request until that check passes. If you must first set it up in its own page, ` +
	`deploy once with "healthcheck: {disable: true}".`

// mayAwaitSetup reports whether a service may fail its health check only because nobody has opened its site yet.
// Compose lets visitors reach an unhealthy container, and the installers of some applications rely on that.
func (r Snapshot) mayAwaitSetup(s serviceView, findings []cluster.Finding) bool {
	isNew := r.lastLive == 0 || r.before[s.Name].ID == ""
	hasSite := labels.WantEdge(s.api.Spec.Labels) || len(cluster.PublishedTargets(&s.api.Spec)) > 0
	isFailedCheck := func(f cluster.Finding) bool { return f.Kind == cluster.FindingHealthCheck }
	return isNew && hasSite && slices.ContainsFunc(findings, isFailedCheck)
}
