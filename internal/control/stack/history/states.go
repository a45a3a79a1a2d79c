package history

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/monitor/status"
)

// maxStatesSize bounds the bytes of the states in a stack's record, which every move of a rollout writes.
const maxStatesSize = 256 << 10

// RecordState adds what the stack runs now to its states, and returns the ID. That is "" if the swarm cannot store it.
func RecordState(snap *store.Snapshot, stack *cluster.Stack) (id string) {
	return RecordStateOf(snap, stack, stack.LastServed().ID)
}

// RecordStateOf is like [RecordState], for the differences from any revision.
func RecordStateOf(snap *store.Snapshot, stack *cluster.Stack, revisionID string) (id string) {
	config, exists := store.Get[*cluster.Config](snap, revisionID)
	if !exists {
		return ""
	}

	state := DescribeState(snap, stack.ID, ReadRevision(config).Services)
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

// DescribeState returns how a stack's services differ from the specs of a revision.
func DescribeState(snap *store.Snapshot, stack string, deployed rollout.Specs) (state cluster.StackState) {
	exists := map[string]bool{}
	state.Services = rollout.Specs{}
	for _, s := range snap.StackServices(stack) {
		if s.SpecInForce() == nil { // it has never had a task
			continue
		}

		name := s.Spec.Name
		exists[name] = true
		if spec, differs := FindSpecThatRan(snap, s, deployed); differs {
			state.Services[name] = spec
		}
		if HasFinishedItsWork(snap, s) {
			state.Finished = strlist.AddSorted(state.Finished, name)
		}
	}

	// The data of a stack whose services are all gone belongs to those that it had last.
	removed := LoadStack(snap, stack).RemovedSpecs
	for name := range deployed {
		if spec, differs := removed[name]; differs && len(exists) == 0 {
			state.Services[name] = spec
		} else if !exists[name] && len(exists) > 0 {
			state.Removed = strlist.AddSorted(state.Removed, name)
		}
	}

	if len(state.Services) == 0 { // as it is after a round trip through the store
		state.Services = nil
	}

	encoded, _ := store.Marshal(state) // its specs are stored already
	state.ID = fmt.Sprintf("%.12x", sha256.Sum256(encoded))
	return state
}

// FindSpecThatRan returns the spec with which a restore point brings a service back, and whether the revision has
// another. The service must have a spec in force.
func FindSpecThatRan(snap *store.Snapshot, s *cluster.Service, deployed rollout.Specs) (swarm.ServiceSpec, bool) {
	spec := AsRecorded(visible.Whole(), snap, *s.SpecInForce())
	own, isPart := deployed[spec.Name]

	// People stop a service for a migration or a backup, and want it running again after a restore.
	if isPart && cluster.IsStopped(&spec) {
		spec.Mode = own.Mode
	}
	return spec, !isPart || !control.SameSpec(spec, own)
}

// HasFinishedItsWork reports whether a service is a job or a seed that has run to its end, and will not run again.
func HasFinishedItsWork(snap *store.Snapshot, s *cluster.Service) bool {
	if cluster.IsStopped(&s.Spec) { // without tasks, any service counts as completed
		return false
	}

	// At a deploy's checkpoint, the service already has its next spec, and waits.
	s, _ = s.InForce()
	willRunAgain := cluster.Scheduled(&s.Spec) || status.RestartsAlways(&s.Service) || IsStoppedServer(snap, s)
	return !willRunAgain && depends.HasCompleted(snap, s)
}

// longestSeed is how long a task must have lasted to count as a server, if nothing else tells.
const longestSeed = time.Hour

// IsStoppedServer reports whether a service that is meant to answer requests has a task that is done for good.
// Compose's `up` starts such a container again. It does the same for a seed, which a deploy leaves alone.
func IsStoppedServer(snap *store.Snapshot, s *cluster.Service) bool {
	restart := cmp.Or(s.Spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{})
	endsAtSuccess := restart.Condition == swarm.RestartPolicyConditionOnFailure
	if !cluster.IsComposeMode(s.Spec.Labels) || !endsAtSuccess {
		return false
	}

	judged, c := status.FromRecords(snap, s), s.Spec.TaskTemplate.ContainerSpec
	runsStockProgram := !cluster.IsSwarmImage(c.Image) && len(c.Command) == 0 && len(c.Args) == 0
	serves := len(cluster.PortsOf(&s.Spec)) > 0 || s.WantsEdge() || runsStockProgram
	hasStopped := func(t *cluster.Task) bool {
		return t.Status.State == swarm.TaskStateComplete && (serves || t.EndedAt.Sub(t.CreatedAt) > longestSeed)
	}
	return judged.ServiceStatus.RunningTasks < judged.Wanted() && slices.ContainsFunc(judged.Tasks, hasStopped)
}
