package stack

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/monitor/status"
)

// maxStatesSize bounds the bytes of the states in a stack's record, which every move of a rollout writes.
const maxStatesSize = 256 << 10

// recordState adds what the stack runs now to its states, and returns the ID. That is "" if the swarm cannot store it.
func recordState(snap *store.Snapshot, stack *cluster.Stack) (id string) {
	return recordStateOf(snap, stack, stack.LastServed().ID)
}

// recordStateOf is like [recordState], for the differences from any revision.
func recordStateOf(snap *store.Snapshot, stack *cluster.Stack, revisionID string) (id string) {
	config, exists := store.Get[*cluster.Config](snap, revisionID)
	if !exists {
		return ""
	}

	state := describeState(snap, stack.ID, readRevision(config).Services)
	if stack.FindState(state.ID) != nil {
		return state.ID
	}

	all := append(slices.Clone(stack.States), state)
	if encoded, err := store.Marshal(all); err != nil || len(encoded) > maxStatesSize {
		return ""
	}
	stack.States = all
	return state.ID
}

// describeState returns how a stack's services differ from the specs of a revision.
func describeState(snap *store.Snapshot, stack string, deployed rollout.Specs) (state cluster.StackState) {
	exists := map[string]bool{}
	state.Services = rollout.Specs{}
	for _, s := range snap.StackServices(stack) {
		if s.SpecInForce() == nil { // it has never had a task
			continue
		}

		name := s.Spec.Name
		exists[name] = true
		if spec, differs := findSpecThatRan(snap, s, deployed); differs {
			state.Services[name] = spec
		}
		if hasFinishedItsWork(snap, s) {
			state.Finished = addSorted(state.Finished, name)
		}
	}

	// The data of a stack whose services are all gone belongs to those that it had last.
	removed := loadStack(snap, stack).RemovedSpecs
	for name := range deployed {
		if spec, differs := removed[name]; differs && len(exists) == 0 {
			state.Services[name] = spec
		} else if !exists[name] && len(exists) > 0 {
			state.Removed = addSorted(state.Removed, name)
		}
	}

	if len(state.Services) == 0 { // as it is after a round trip through the store
		state.Services = nil
	}

	encoded, _ := store.Marshal(state) // its specs are stored already
	state.ID = fmt.Sprintf("%.12x", sha256.Sum256(encoded))
	return state
}

// findSpecThatRan returns the spec with which a restore point brings a service back, and whether the revision has
// another. The service must have a spec in force.
func findSpecThatRan(snap *store.Snapshot, s *cluster.Service, deployed rollout.Specs) (swarm.ServiceSpec, bool) {
	spec := asRecorded(visible.Whole(), snap, *s.SpecInForce())
	own, isPart := deployed[spec.Name]

	// People stop a service for a migration or a backup, and want it running again after a restore.
	if isPart && cluster.IsStopped(&spec) {
		spec.Mode = own.Mode
	}
	return spec, !isPart || !control.SameSpec(spec, own)
}

// hasFinishedItsWork reports whether a service is a job or a seed that has run to its end, and will not run again.
func hasFinishedItsWork(snap *store.Snapshot, s *cluster.Service) bool {
	if cluster.IsStopped(&s.Spec) { // without tasks, any service counts as completed
		return false
	}

	// At a deploy's checkpoint, the service already has its next spec, and waits.
	s, _ = s.InForce()
	willRunAgain := cluster.Scheduled(&s.Spec) || status.RestartsAlways(&s.Service) || isStoppedServer(snap, s)
	return !willRunAgain && depends.HasCompleted(snap, s)
}

// recordSetAside completes the records of data that has just been set aside from a stack's volumes, with what its
// services still run. The volume planner, which swaps the data, knows no specs.
func (d draft) recordSetAside(stack *cluster.Stack) {
	for v := range store.List[*cluster.Volume](d.snapshot()) {
		for i, f := range v.Former {
			if !f.SetAside.AwaitsState || stack.FindOutcome(f.SetAside.Revision).ID != f.SetAside.RevisionID {
				continue
			}

			state := recordStateOf(d.snapshot(), stack, f.SetAside.RevisionID)
			d.editVolume(v.ID, func(v *cluster.Volume) {
				v.Former[i].SetAside.State, v.Former[i].SetAside.AwaitsState = state, false
			})
		}
	}
}

// pruneStates drops what no restore point of the stack needs any more, so that its images and secrets can go.
func pruneStates(snap *store.Snapshot, stack *cluster.Stack) {
	if len(stack.States) == 0 {
		return
	}

	_, isNeeded := restorepoint.ListNeeds(snap, stack)
	stack.States = slices.DeleteFunc(stack.States, func(state cluster.StackState) bool { return !isNeeded[state.ID] })
	if len(stack.States) == 0 {
		stack.States = nil
	}
}

// interpreter implements [restorepoint.Interpreter].
type interpreter struct{}

func (interpreter) ListOutcomes(snap *store.Snapshot, stack string) []cluster.Outcome {
	return listOutcomes(snap, loadStack(snap, stack))
}

func (interpreter) DescribeState(snap *store.Snapshot, stack string, deployed rollout.Specs) cluster.StackState {
	return describeState(snap, stack, deployed)
}

func (interpreter) HasDrifted(snap *store.Snapshot, stack, service string) bool {
	return len(findDrift(snap, stack).changes[service]) > 0
}
