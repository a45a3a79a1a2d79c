package compose

import (
	"fmt"
	"slices"
	"strings"
)

// Mode is a compatibility mode. It decides the keys that `docker stack deploy` and Compose treat differently. Obeying
// them would restart the tasks of a stack that was deployed without, so a stack keeps its mode.
type Mode string

// The compatibility modes.
const (
	ModeSwarm   Mode = "swarm"
	ModeCompose Mode = "compose"
)

// ParseMode returns the compatibility mode with the given name.
func ParseMode(name string) (Mode, error) {
	if m := Mode(name); m == ModeSwarm || m == ModeCompose {
		return m, nil
	}
	return "", fmt.Errorf("invalid mode %q: use %s or %s", name, ModeCompose, ModeSwarm)
}

// IsComposeMode reports whether the stack was loaded in the mode compose.
func (s *Stack) IsComposeMode() bool { return s.adapter.IsComposeMode }

// switchMode ends the warnings about what only the mode compose does.
const switchMode = "deploy with --mode compose"

// applyMode converts the keys on which the modes differ, or warns about them. Binds are in binds.go.
func (a *adapter) applyMode() {
	for _, name := range a.serviceNames() {
		a.readContainerName(name)
		a.readSecurityOptions(name)
		a.readPullPolicy(name)
	}
	for _, name := range a.serviceNames() {
		a.readLinks(name) // after the names that its aliases must not take
	}

	for _, name := range a.serviceNames() {
		for _, dep := range a.deps[name] {
			if dep.condition == conditionCompleted {
				a.runOnce(dep.service, name)
			}
		}
	}

	for _, name := range a.serviceNames() {
		a.endAtSuccess(name)
	}
}

// hasRestartPolicy reports whether it is settled when a service's tasks restart.
func (a *adapter) hasRestartPolicy(name string) bool {
	for s := range a.definitions(name) {
		deploy := mappingAt(s, "deploy")
		if mode, _ := deploy["mode"].(string); deploy["restart_policy"] != nil || strings.HasSuffix(mode, "-job") {
			return true
		}
	}
	return false
}

// runOnce keeps a service that waiter waits to complete from being restarted, unless the files set how it restarts.
func (a *adapter) runOnce(name, waiter string) {
	if a.hasRestartPolicy(name) {
		return
	}

	if a.IsComposeMode {
		a.setDeployDefault(name, "none", "restart_policy", "condition")
		return
	}

	msg := fmt.Sprintf("service %s runs again whenever it has completed: give it `restart: \"no\"`, or %s",
		name, switchMode)
	a.warn(msg, waiter, "depends_on", name)
}

// IsWithoutRestart reports whether a service, given by its key in the files, has got Shoal's default restart policy.
func (s *Stack) IsWithoutRestart(service string) bool {
	return slices.Contains(s.adapter.withoutRestart, service)
}

// endAtSuccess gives a service without a restart policy Compose's default as far as a spec can: one that exits with 0
// is done. The swarm decides about a crash; see cluster.Stack.MayBeOneOff.
func (a *adapter) endAtSuccess(name string) {
	if a.IsComposeMode && !a.hasRestartPolicy(name) {
		a.setDeployDefault(name, "on-failure", "restart_policy", "condition")
		a.withoutRestart = append(a.withoutRestart, name)
	}
}
