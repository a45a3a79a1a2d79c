package restorepoint

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/text"
)

// savedService is a service as one saved cluster state has it.
type savedService struct {
	*cluster.Service
	snap *store.Snapshot
}

// addDrift gives a point the manual changes that its revision had when the newest backup was taken. The saved cluster
// states show them, unless a service was changed twice between two of them.
func (s *BackupSearch) addDrift(p *Point, revisionID string) {
	state := cluster.StackState{Services: rollout.Specs{}}
	var unsure []string

	saved := s.findSavedServices(revisionID)
	for _, name := range slices.Sorted(maps.Keys(saved)) {
		seen := saved[name]
		if !s.isConfirmed(seen) {
			unsure = append(unsure, name)
		}

		// Rotations and what a failed revision has left are no manual changes.
		if len(drift.Scan(seen.snap, s.Stack).Changes[name]) == 0 {
			continue
		}
		if spec, differs := history.DescribeState(seen.snap, s.Stack, p.Revision.Services).Services[name]; differs {
			state.Services[name] = spec
		}
	}

	p.adoptState(state)
	if len(unsure) > 0 {
		p.notes = append(p.notes, "The backups do not show whether "+text.ListSome(unsure, 5)+
			" had further changes by hand at that time.")
	}
}

// findSavedServices returns each service's last known record from before the newest backup, while a revision was live.
func (s *BackupSearch) findSavedServices(revisionID string) map[string]savedService {
	found := map[string]savedService{}
	for _, state := range s.States {
		if findStack(state.Snap, s.Stack).LastServed().ID != revisionID {
			continue
		}

		for _, service := range state.Snap.StackServices(s.Stack) {
			earlier, isKnown := found[service.Spec.Name]
			isNewer := !isKnown || service.UpdatedAt.After(earlier.UpdatedAt)
			if isNewer && !service.UpdatedAt.After(s.Newest.At) && service.SpecInForce() != nil {
				found[service.Spec.Name] = savedService{service, state.Snap}
			}
		}
	}
	return found
}

// isConfirmed reports whether a state from after the newest backup shows that the service kept its spec until then.
func (s *BackupSearch) isConfirmed(seen savedService) bool {
	hasTemplate := func(spec *swarm.ServiceSpec) bool {
		return spec != nil && (control.SameSpec(*spec, seen.Spec) || rollout.HasTemplate(seen.Service, spec))
	}

	isAbsent := true
	for _, state := range s.States {
		service, exists := state.Snap.StackService(s.Stack, seen.Spec.Name)
		if !exists || state.isOlderThan(s.Newest.At) {
			continue
		}
		if hasTemplate(&service.Spec) || hasTemplate(service.PreviousSpec) {
			return true
		}
		isAbsent = false
	}
	return isAbsent // nothing is known of a later change
}

func (state KnownState) isOlderThan(at time.Time) bool {
	return !state.At.IsZero() && state.At.Before(at)
}

// FindVariables returns the stored variables that a revision has read and that have changed since, with their values of
// that time. lost names those whose value no state has. use may be nil.
func (s *BackupSearch) FindVariables(use *cluster.VariableUse) (changed []cluster.Variable, lost []string) {
	for _, id := range cmp.Or(use, &cluster.VariableUse{}).Stored {
		var saved cluster.Variable
		for _, state := range s.States {
			v, ok := state.Snap.Variables(s.Stack, false).Find(id)
			if ok && v.ChangedIn <= use.Number && v.ChangedIn >= saved.ChangedIn {
				saved = v
			}
		}

		switch current, exists := s.Live.Variables(s.Stack, false).Find(id); {
		case saved.Name == "":
			lost = append(lost, id.String())
		case !exists || current.Value != saved.Value:
			changed = append(changed, saved)
		}
	}
	return changed, lost
}

// describeVariables returns the plan's notes on the stored variables.
func (s *BackupSearch) describeVariables(use *cluster.VariableUse) (notes []string) {
	changed, lost := s.FindVariables(use)

	var names []string
	for _, v := range changed {
		names = append(names, v.VariableID.String())
	}
	if len(names) > 0 {
		notes = append(notes, "These stored variables get their earlier values: "+text.ListSome(names, 10)+".")
	}
	if len(lost) > 0 {
		notes = append(notes, "The services get their earlier values of "+text.ListSome(lost, 10)+
			", but the next deploy uses what is stored today.")
	}
	return notes
}

// FindRemovedFollow returns the Git deployment that was removed with the stack and the state that has it, or nil. Only
// the stack's last state counts, so that settings and keys which a user has replaced do not come back.
func (s *BackupSearch) FindRemovedFollow() (*cluster.Follow, *store.Snapshot) {
	if _, follows := store.Get[*cluster.Follow](s.Live, s.Stack); follows {
		return nil, nil
	}

	var lastSeen time.Time
	for _, state := range s.States {
		if len(state.Snap.StackServices(s.Stack)) == 0 {
			continue
		}

		lastSeen = cmp.Or(lastSeen, state.At)
		if f, follows := store.Get[*cluster.Follow](state.Snap, s.Stack); follows || !s.mayBeInRemoval(state, lastSeen) {
			return f, state.Snap
		}
	}
	return nil, nil
}

// describeFollow returns the plan's note on a Git deployment that the stack had, and does not have today.
func (s *BackupSearch) describeFollow() []string {
	if f, _ := s.FindRemovedFollow(); f != nil {
		return []string{"The Git deployment from " + f.Spec.Source() + " comes back. " +
			"It is paused until you run 'shoal stack sync " + s.Stack + "'."}
	}

	_, follows := store.Get[*cluster.Follow](s.Live, s.Stack)
	if _, followed := findSaved[*cluster.Follow](s, s.Stack); followed && !follows {
		return []string{"The stack no longer deploys from Git. To set that up again, use 'shoal stack follow'."}
	}
	return nil
}
