package compose

import (
	"maps"
	"slices"

	"shoal.dev/shoal/internal/lib/text"
)

// corrects reports whether a service gets one of the corrections of [cluster.LabelCorrections]. If its stack has yet to
// accept them, it notes the effect for the warning.
// effect follows a list of services and "would", as in "get no network".
func (a *adapter) corrects(service, effect string) bool {
	if a.Reading == ReadingCompose && a.IsUncorrected && !slices.Contains(a.postponed[effect], service) {
		a.postponed[effect] = append(a.postponed[effect], service)
	}
	return a.Reading == ReadingCompose && !a.IsUncorrected
}

// PostponedCorrections returns the effects of accepting the corrections.
func (s *Stack) PostponedCorrections() (effects []string) {
	for _, effect := range slices.Sorted(maps.Keys(s.adapter.postponed)) {
		effects = append(effects, text.ListSome(s.adapter.postponed[effect], 5)+" would "+effect)
	}
	return effects
}

// endAtSuccess gives a service without a restart policy Compose's default as far as a swarm can: one that exits with 0
// is done.
func (a *adapter) endAtSuccess(name string) {
	if !a.hasRestartPolicy(name) && a.corrects(name, "not be restarted after an exit with 0") {
		a.setDeployDefault(name, "on-failure", "restart_policy", "condition")
	}
}
