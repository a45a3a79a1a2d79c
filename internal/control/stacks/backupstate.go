package stacks

import (
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/lib/text"
)

// sighting is a service in one cluster state.
type sighting struct {
	*cluster.Service
	snap *store.Snapshot
}

// addChangesByHand gives a point the changes by hand that its revision had when the newest backup was taken. The saved
// cluster states show them, unless a service was changed twice between two of them.
func (s *backupSearch) addChangesByHand(p *restorePoint, revisionID string) {
	var state cluster.StackState
	var unsure []string

	sightings := s.findSightings(revisionID)
	for _, name := range slices.Sorted(maps.Keys(sightings)) {
		seen := sightings[name]
		if !s.isConfirmed(seen) {
			unsure = append(unsure, name)
		}

		// Rotations and what a failed revision has left are no changes by hand.
		isChanged := len(findHandChanges(seen.snap, s.stack).changes[name]) > 0
		if spec, differs := findSpecThatRan(seen.snap, seen.Service, p.revision.Services); isChanged && differs {
			state.Services = withSpec(state.Services, spec)
		}
	}

	p.adoptState(state)
	if len(unsure) > 0 {
		p.notes = append(p.notes, "The backups do not show whether "+text.ListSome(unsure, 5)+
			" had further changes by hand at that time.")
	}
}

// findSightings returns each service's last known record from before the newest backup, while a revision was live.
func (s *backupSearch) findSightings(revisionID string) map[string]sighting {
	found := map[string]sighting{}
	for _, state := range s.states {
		if findLastServed(loadStack(state.snap, s.stack)).ID != revisionID {
			continue
		}

		for _, service := range state.snap.StackServices(s.stack) {
			earlier, isKnown := found[service.Spec.Name]
			isNewer := !isKnown || service.UpdatedAt.After(earlier.UpdatedAt)
			if isNewer && !service.UpdatedAt.After(s.newest.At) && service.SpecInForce() != nil {
				found[service.Spec.Name] = sighting{service, state.snap}
			}
		}
	}
	return found
}

// isConfirmed reports whether a state from after the newest backup shows that the service kept its spec until then.
func (s *backupSearch) isConfirmed(seen sighting) bool {
	hasTemplate := func(spec *swarm.ServiceSpec) bool {
		return spec != nil && (control.SameSpec(*spec, seen.Spec) || rollout.HasTemplate(seen.Service, spec))
	}

	isAbsent := true
	for _, state := range s.states {
		service, exists := findInStack(state.snap, s.stack, seen.Spec.Name)
		if !exists || state.isOlderThan(s.newest.At) {
			continue
		}
		if hasTemplate(&service.Spec) || hasTemplate(service.PreviousSpec) {
			return true
		}
		isAbsent = false
	}
	return isAbsent // nothing is known of a later change
}

func (state knownState) isOlderThan(at time.Time) bool {
	return !state.At.IsZero() && state.At.Before(at)
}
