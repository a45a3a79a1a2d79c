package compose

import (
	"fmt"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// Reading decides the keys that `docker stack deploy` and Compose treat differently. Obeying them would restart the
// tasks of a stack that was deployed without, so a stack keeps its reading. The zero value is [ReadingSwarm].
type Reading string

// The readings.
const (
	ReadingSwarm   Reading = "swarm"
	ReadingCompose Reading = "compose"
)

// ParseReading returns the reading with the given name.
func ParseReading(name string) (Reading, error) {
	if r := Reading(name); r == ReadingSwarm || r == ReadingCompose {
		return r, nil
	}
	return "", fmt.Errorf("invalid reading %q: use %s or %s", name, ReadingCompose, ReadingSwarm)
}

// Behavior returns the behaviors of a new stack with this reading.
func (r Reading) Behavior() cluster.Behavior {
	if r != ReadingCompose {
		return cluster.Behavior{}
	}
	return cluster.BehaviorAt(cluster.BehaviorVersion)
}

// Behavior returns the behaviors with which the stack was loaded.
func (s *Stack) Behavior() cluster.Behavior { return s.adapter.Behavior }

// switchReading ends the warnings about what only the other reading does.
const switchReading = "deploy with --reading compose"

// applyReading converts the keys on which the readings differ, or warns about them. Binds are in binds.go.
func (a *adapter) applyReading() {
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

	if a.Behavior.ObeysComposeKeys {
		a.setDeployDefault(name, "none", "restart_policy", "condition")
		return
	}

	msg := fmt.Sprintf("service %s runs again whenever it has completed: give it `restart: \"no\"`, or %s",
		name, switchReading)
	a.warn(msg, waiter, "depends_on", name)
}
