package stacks

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/byhand"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// maxStatesSize bounds the bytes of the states in a stack's record, which every move of a rollout writes.
const maxStatesSize = 256 << 10

// findLastServed returns the outcome of the revision to which a stack's data belongs, or a zero one. A revision that
// was superseded while it started counts only if none has been live: it may never have served.
func findLastServed(stack *cluster.Stack) cluster.Outcome {
	for _, o := range slices.Backward(stack.Outcomes) {
		if o.WasLive {
			return o
		}
	}
	return findLastLive(stack)
}

// recordState adds what the stack runs now to its states, and returns the ID. That is "" if the swarm cannot store it.
func recordState(snap *store.Snapshot, stack *cluster.Stack) (id string) {
	config, exists := store.Get[*cluster.Config](snap, findLastServed(stack).ID)
	if !exists || !snap.HasLevel(cluster.Level7) {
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
	for _, s := range snap.StackServices(stack) {
		if s.SpecInForce() == nil { // it has never had a task
			continue
		}

		name := s.Spec.Name
		exists[name] = true
		if spec, differs := findSpecThatRan(snap, s, deployed); differs {
			state.Services = withSpec(state.Services, spec)
		}
		if hasFinishedItsWork(snap, s) {
			state.Finished = addSorted(state.Finished, name)
		}
	}

	for name := range deployed {
		if !exists[name] {
			state.Removed = addSorted(state.Removed, name)
		}
	}

	encoded, _ := store.Marshal(state) // its specs are stored already
	state.ID = fmt.Sprintf("%.12x", sha256.Sum256(encoded))
	return state
}

func withSpec(specs rollout.Specs, spec swarm.ServiceSpec) rollout.Specs {
	if specs == nil {
		specs = rollout.Specs{}
	}
	specs[spec.Name] = spec
	return specs
}

// findSpecThatRan returns the spec with which a restore point brings a service back, and whether the revision has
// another. The service must have a spec in force.
func findSpecThatRan(snap *store.Snapshot, s *cluster.Service, deployed rollout.Specs) (swarm.ServiceSpec, bool) {
	spec := asRecorded(visible.Whole(), snap, *s.SpecInForce())
	own, isPart := deployed[spec.Name]

	// People stop a service for a migration or a backup, and want it running again after a restore.
	if isPart && byhand.IsStopped(&spec) {
		spec.Mode = own.Mode
	}
	return spec, !isPart || !control.SameSpec(spec, own)
}

// hasFinishedItsWork reports whether a service is a job or a seed that has run to its end, and will not run again.
func hasFinishedItsWork(snap *store.Snapshot, s *cluster.Service) bool {
	if byhand.IsStopped(&s.Spec) { // without tasks, any service counts as completed
		return false
	}
	return !cluster.Scheduled(&s.Spec) && !isStoppedServer(snap, s) && depends.HasCompleted(snap, s)
}

// pruneStates drops what no restore point of the stack needs any more, so that its images and secrets can go.
func pruneStates(snap *store.Snapshot, stack *cluster.Stack) {
	if stack.Replaced != nil && len(listSetAside(snap, stack.Replaced)) == 0 {
		stack.Replaced = nil
	}
	if len(stack.States) == 0 {
		return
	}

	isNeeded := map[string]bool{}
	for v := range store.List[*cluster.Volume](snap) {
		for _, c := range v.Checkpoints {
			isNeeded[c.State] = isNeeded[c.State] || c.Stack == stack.ID
		}
	}
	if stack.Replaced != nil {
		isNeeded[stack.Replaced.State] = true
	}
	if restore := stack.ActiveRestore(); restore != nil && restore.Replaces != nil {
		isNeeded[restore.Replaces.State] = true
	}

	stack.States = slices.DeleteFunc(stack.States, func(state cluster.StackState) bool { return !isNeeded[state.ID] })
	if len(stack.States) == 0 {
		stack.States = nil
	}
}

// listSetAside returns the replaced volumes whose nodes still have the data.
func listSetAside(snap *store.Snapshot, replaced *cluster.ReplacedData) []cluster.ReplacedVolume {
	return slices.DeleteFunc(slices.Clone(replaced.Volumes), func(r cluster.ReplacedVolume) bool {
		v, exists := store.Get[*cluster.Volume](snap, r.ID)
		return !exists || !slices.ContainsFunc(v.Former, func(f cluster.FormerHome) bool {
			return f.Node == r.Node && f.Epoch == r.Epoch && homes.KeepsOldData(v, f)
		})
	})
}

// newLocalPoint returns a restore point without volumes, for data on the nodes that ran with a revision and a state.
func newLocalPoint(snap *store.Snapshot, stack *cluster.Stack, revisionID, stateID string) (*restorePoint, error) {
	config, exists := store.Get[*cluster.Config](snap, revisionID)
	if !exists {
		return nil, refusal("the revision of that data has been removed from stack %s", stack.ID)
	}

	revision, err := cluster.ParseRevision(&config.Spec)
	if err != nil {
		return nil, invalidArgument("%s", err)
	}

	p := &restorePoint{
		number:   cluster.RevisionNumber(&config.Spec),
		revision: revision,
		dataMark: *markOfRevision(snap, config),
	}
	if state := stack.FindState(stateID); state != nil {
		p.adoptState(*state)
	} else {
		p.notes = append(p.notes, "This restore point has no record of changes by hand or rotated secrets, "+
			"so the services get the revision's own settings.")
	}
	return p, nil
}

// adoptState gives the point's revision the specs that ran, and names the differences in the plan.
func (p *restorePoint) adoptState(state cluster.StackState) {
	p.state, p.deployed = state, p.revision.Services
	p.revision.Services = maps.Clone(p.deployed)
	maps.Copy(p.revision.Services, state.Services)

	var differences []string
	for _, name := range slices.Sorted(maps.Keys(state.Services)) {
		known := byhand.Service{Live: new(state.Services[name])}
		if own, isPart := p.deployed[name]; isPart {
			known.Deployed = &own
		}
		if what := describeChanges(byhand.Find(known)); what != "" { // a rotation is none
			differences = append(differences, name+" ("+what+")")
		}
	}
	for _, name := range state.Removed {
		delete(p.revision.Services, name)
		differences = append(differences, name+" (removed)")
	}

	if len(differences) > 0 {
		p.notes = append(p.notes, fmt.Sprintf("The data ran with these changes to revision %d, which come back too: %s.",
			p.number, text.ListSome(differences, 10)))
	}
}

// describeChanges returns the Compose keys of a service's changes, such as "environment, image".
func describeChanges(changes []byhand.Change) string {
	var keys []string
	for _, c := range changes {
		switch c.Kind {
		case shoalapi.HandAdded:
			return "added"
		case shoalapi.HandRemoved:
			return "removed"
		}
		keys = addSorted(keys, c.Setting)
	}
	return strings.Join(keys, ", ")
}

// recordWithoutState takes the changes of the point's state out of the specs that the restore's revision records. So
// they stay changes by hand, and no later command undoes them without a word.
func (p *restorePoint) recordWithoutState(recorded rollout.Specs, record func(swarm.ServiceSpec)) {
	for name, ran := range p.state.Services {
		own, isPart := p.deployed[name]
		if written, isWritten := recorded[name]; isPart && isWritten {
			record(byhand.Merge(&ran, &own, &written))
		} else {
			delete(recorded, name)
		}
	}
	for _, name := range p.state.Removed {
		record(p.deployed[name])
	}
}
