package rollout_test

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// variableWords matches what differs between runs, or says nothing about a decision: nodes, and the IDs of tasks.
var variableWords = regexp.MustCompile(` on host-[ab]| due to failure or early termination of task \w+`)

var shortNames = strings.NewReplacer(stackName+"_", "", "app:", "")

// describeChanges returns the rollout's moves, the states through which each update has gone, and all that describe
// says about the later snapshot but not about the earlier.
func describeChanges(before, after *store.Snapshot, events []store.Event) string {
	lines := slices.Concat(listMoves(events), listUpdateStates(events))
	earlier := describe(before)
	for _, line := range describe(after) {
		if !slices.Contains(earlier, line) {
			lines = append(lines, line)
		}
	}

	var out strings.Builder
	for _, line := range lines {
		fmt.Fprintf(&out, "  %s\n", shortNames.Replace(variableWords.ReplaceAllString(line, "")))
	}
	return out.String()
}

// listMoves returns the progress of the rollout's changes, and of those that undo them, in the order of its writes.
func listMoves(events []store.Event) []string {
	var moves []string
	for _, e := range events {
		old, _ := e.Old.(*cluster.Stack)
		stack, _ := e.New.(*cluster.Stack)
		for _, move := range listProgress(stack) {
			isSameRevision := old != nil && old.Latest().Number == stack.Latest().Number
			if !isSameRevision || !slices.Contains(listProgress(old), move) {
				moves = append(moves, move)
			}
		}
	}

	if len(moves) == 0 {
		return nil
	}
	return []string{"moves: " + strings.Join(moves, ", ")}
}

func listProgress(stack *cluster.Stack) (all []string) {
	if stack == nil || stack.Rollout == nil {
		return nil
	}

	words := map[cluster.Progress]string{
		cluster.ChangeInHooks: "hooks of ", cluster.ChangeInCanary: "canaries of ", cluster.ChangeMade: "write ",
	}
	for _, c := range stack.Rollout.Changes {
		if c.Progress != cluster.ChangeWaits {
			all = append(all, words[c.Progress]+c.Name)
		}
	}
	for _, c := range stack.Rollout.Undo {
		if c.Progress != cluster.ChangeWaits {
			all = append(all, "undo "+c.Name)
		}
	}
	return all
}

func listUpdateStates(events []store.Event) (lines []string) {
	stateOf := func(s *cluster.Service) string {
		return cmp.Or(string(cmp.Or(s.UpdateStatus, &swarm.UpdateStatus{}).State), "none")
	}

	states := map[string][]string{}
	for _, e := range events {
		old, _ := e.Old.(*cluster.Service)
		s, _ := e.New.(*cluster.Service)
		if s != nil && stateOf(s) != stateOf(cmp.Or(old, &cluster.Service{})) {
			states[s.Spec.Name] = append(states[s.Spec.Name], stateOf(s))
		}
	}

	for _, name := range slices.Sorted(maps.Keys(states)) {
		lines = append(lines, name+" goes through: "+strings.Join(states[name], ", "))
	}
	return lines
}

// describe returns the latest revision, the four update fields and the exposure of each service, and the tasks.
func describe(snap *store.Snapshot) (lines []string) {
	if stack, ok := store.Get[*cluster.Stack](snap, stackName); ok {
		lines = append(lines, describeOutcome(stack.Latest()))
	}

	var tasks []string
	for _, s := range snap.StackServices(stackName) {
		lines = append(lines, describeService(s))
		for t := range snap.AllTasksOf(s.ID) {
			if t.WantsToRun() && !t.Ended() {
				tasks = append(tasks, describeTask(t))
			}
		}
	}

	slices.Sort(tasks)
	return append(lines, "tasks: "+cmp.Or(strings.Join(tasks, ", "), "none"))
}

func describeOutcome(o *cluster.Outcome) string {
	parts := []string{fmt.Sprintf("revision %d: %s", o.Number, o.State)}
	if o.Reason != "" {
		parts = append(parts, "because "+strings.ReplaceAll(o.Reason, "\n", "; "))
	}
	if o.WentBack {
		parts = append(parts, "went back")
	}

	for _, name := range o.Stayed {
		if slices.Contains(o.Working, name) {
			name += " works and"
		}
		parts = append(parts, name+" stayed")
	}
	for _, file := range o.ChangedFiles {
		parts = append(parts, "changed "+file)
	}
	for _, restriction := range o.KeptRestrictions {
		parts = append(parts, "kept "+restriction)
	}
	for _, name := range o.Migrated {
		parts = append(parts, name+" migrated")
	}
	return strings.Join(parts, "; ")
}

func describeService(s *cluster.Service) string {
	parts := []string{s.Spec.Name + ": " + describeSpec(&s.Spec), "previous " + describeSpec(s.PreviousSpec)}
	if h := s.HookWait; h != nil {
		flags := map[string]bool{" failed": h.Failed, " abandoned": h.Abandoned, " gated": h.Gated}
		maps.DeleteFunc(flags, func(_ string, isSet bool) bool { return !isSet })
		parts = append(parts, fmt.Sprint("held at hook ", h.Started, strings.Join(slices.Sorted(maps.Keys(flags)), "")))
	}
	if c := s.Canary; c != nil {
		parts = append(parts, strings.TrimSpace(fmt.Sprint("canaries ", c.Tasks, " ", c.Promotion)))
	}
	if u := s.UpdateStatus; u != nil {
		parts = append(parts, fmt.Sprintf("%q", u.Message))
	}
	return strings.Join(parts, "; ")
}

func describeSpec(spec *swarm.ServiceSpec) string {
	if spec == nil {
		return "none"
	}

	words := []string{cluster.ImageOf(spec)}
	if n := *spec.Mode.Replicated.Replicas; n != 1 {
		words = append(words, fmt.Sprint("replicas=", n))
	}
	for _, p := range cluster.PortsOf(spec) {
		words = append(words, strings.TrimSuffix(fmt.Sprint("port=", p.PublishedPort), "=8080"))
	}
	for _, key := range []string{cluster.LabelPublishFrom, cluster.LabelBalancer, cluster.LabelEgress, "shoal.http"} {
		if value, ok := spec.Labels[key]; ok {
			words = append(words, strings.TrimPrefix(key, "shoal.")+"="+value)
		}
	}
	return strings.Join(words, " ")
}

func describeTask(t *cluster.Task) string {
	text := t.Name() + " " + t.Spec.ContainerSpec.Image
	if t.IsCanary() {
		text += " canary"
	}
	if t.Status.State != swarm.TaskStateRunning {
		text += " " + string(t.Status.State)
	}
	return text
}
