package operation

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// planServiceRemoval removes some services. As under `docker compose down SERVICE`, their dependents go too.
func (p *planner) planServiceRemoval(chosen []*cluster.Service) [][]cluster.OperationStep {
	options, named, progress := p.request.Removal, newServiceSet(chosen), newProgress(p.State)
	services := slices.DeleteFunc(slices.Clone(p.graph.services), func(s *cluster.Service) bool {
		isChosen := named[s.ID] || (!options.OnlyServices && p.graph.dependsOnAny(s, named))
		isRunning := !cluster.IsStopped(&s.Spec) && !progress.isDone(s)
		return !isChosen || (options.OnlyStopped && isRunning)
	})
	if len(services) == 0 {
		p.find(check.NothingToRemove, shoalapi.Remedy{}, "No stopped services.")
		return nil
	}

	p.checkProtection()
	return p.orderEnd(services, cluster.OperationRemove)
}

// planStackRemoval removes all of a stack. Its data and the values which that may need go only on request.
func (p *planner) planStackRemoval() [][]cluster.OperationStep {
	if p.Snap.Preview(p.Stack) != nil { // its own job removes it with all that it has
		p.find(check.LostRevisions, shoalapi.Remedy{}, "The preview's volumes are deleted with it.")
		return [][]cluster.OperationStep{{newRemoval(cluster.KindPreview, p.Stack, p.Stack)}}
	}

	p.checkProtection()
	if p.request.Removal.DeletesVolumes && len(p.graph.services)+len(p.Revisions) == 0 && !p.Snap.IsDown(p.Stack) {
		return p.addDataRemoval(nil, p.planKeptSecretsRemoval())
	}

	stages := p.orderEnd(p.graph.services, cluster.OperationRemove)
	if p.request.Removal.IsStackRm || len(stages) == 0 {
		stages = [][]cluster.OperationStep{newSteps(p.graph.services, cluster.OperationRemove)}
	}

	// The Git deployment ends first, or its next commit would bring the services back.
	if f, exists := store.Get[*cluster.Follow](p.Snap, p.Stack); exists {
		stages[0] = slices.Insert(stages[0], 0, newRemoval(cluster.KindFollow, f.Spec.Source(), f.ID))
	}

	// As in Docker, the other objects do not wait for the last tasks. The revisions go before them, because a rollout
	// ends with its revision, and may have added a service that uses them.
	last := &stages[len(stages)-1]
	objects := p.planObjectRemoval()
	if len(*last)+len(objects)+len(p.Revisions) == 0 {
		return nil
	}

	end := newRemoval(cluster.KindStack, p.Stack, p.Stack)
	end.KeepsImages = p.isProjectsDown()
	if p.keepsHistory() {
		end.Action = cluster.OperationKeep
	}
	*last = append(*last, end)

	p.describeRemains()
	return p.addDataRemoval(stages, objects)
}

// keepsHistory reports whether a stack's revisions and configs outlast its removal. Under Compose, `down` and `up` are
// the usual way to upgrade, so that upgrade must be able to go back with its data like any other.
func (p *planner) keepsHistory() bool {
	hasServed := slices.ContainsFunc(p.Revisions, func(r Revision) bool { return r.WasLive })
	return p.isProjectsDown() && (hasServed || p.Snap.IsDown(p.Stack)) && homes.StackHoldsData(p.Snap, p.Stack)
}

// isProjectsDown reports whether the request is a `compose down` in the project's folder that leaves the data.
func (p *planner) isProjectsDown() bool {
	options := p.request.Removal
	return options.Folder != nil && !options.IsStackRm && !options.DeletesVolumes
}

func newRemoval(kind cluster.Kind, name, id string) cluster.OperationStep {
	return cluster.OperationStep{
		Action: cluster.OperationRemove,
		Object: kind,
		Name:   name,
		ID:     id,
	}
}

func (p *planner) checkProtection() {
	if control.IsProtected(p.Snap, p.Stack) {
		unprotect := shoalapi.Remedy{Action: shoalapi.ActionUnprotect, Targets: []string{p.Stack}}
		p.find(check.ProtectedStack, unprotect, "stack %s is protected", p.Stack)
	}
}

// planObjectRemoval removes the secrets, configs and networks with the stack's label, except those that must stay.
func (p *planner) planObjectRemoval() (steps []cluster.OperationStep) {
	options, specs := p.request.Removal, p.listSpecs()
	p.findLostVariables()
	for _, s := range listOfStack[*cluster.Secret](p.Snap, p.Stack) {
		if slices.Contains(options.ExternalSecrets, s.Spec.Name) {
			p.find(check.KeptObject, shoalapi.Remedy{}, "Keeping secret %s", s.Spec.Name)
		} else {
			steps = append(steps, p.planSecretRemoval(s, control.KeptFor(p.Snap, s, specs))...)
		}
	}

	keepsHistory := p.keepsHistory()
	for _, c := range listOfStack[*cluster.Config](p.Snap, p.Stack) {
		switch {
		case keepsHistory, cluster.RevisionNumber(&c.Spec) > 0 && !p.Snap.IsDown(p.Stack):
		case slices.Contains(options.ExternalConfigs, c.Spec.Name):
			p.find(check.KeptObject, shoalapi.Remedy{}, "Keeping config %s", c.Spec.Name)
		default:
			steps = append(steps, newRemoval(cluster.KindConfig, c.Spec.Name, c.ID))
		}
	}

	for _, n := range listOfStack[*cluster.Network](p.Snap, p.Stack) {
		steps = append(steps, newRemoval(cluster.KindNetwork, n.Spec.Name, n.ID))
	}
	return steps
}

// describeRemains says what a stack's removal keeps and loses besides its objects.
func (p *planner) describeRemains() {
	if volumes := p.listVolumes(); len(volumes) > 0 && !p.request.Removal.DeletesVolumes {
		p.find(check.KeptVolumes, shoalapi.Remedy{}, "The data stays, and a new stack of this name gets it: %s.",
			text.ListSome(volumes, maxNames))
	}
	if len(p.Revisions) > 0 && len(p.Revisions[0].Content.Files) > 0 && p.request.Removal.Folder == nil {
		p.find(check.LostRevisions, shoalapi.Remedy{Text: "Save a copy first if you have no other."},
			"The stack's history is deleted, with its Compose files.")
	}
	for _, s := range p.graph.services {
		// Version 0.7.0 gave each task such a copy, and only a deploy takes its writes into a lasting folder.
		mounts := cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts
		for _, m := range mounts {
			if m.Type == mount.TypeImage && !m.ReadOnly && cluster.IsFromFolder(p.Stack, m) {
				p.find(check.LostRevisions, shoalapi.Remedy{Text: "To keep it, deploy the stack once first."},
					"What %s has written to %s is deleted.", s.Spec.Name, m.Target)
			}
		}
	}
	if stored := p.Snap.VariablesForDeploy(p.Stack); len(stored.Variables)+len(stored.Secrets) > 0 {
		remove := shoalapi.Remedy{Action: shoalapi.ActionRemoveVariables, Targets: []string{p.Stack}}
		p.find(check.KeptObject, remove,
			"Keeping the values of %s's variables and generated secrets for a later deploy.", p.Stack)
	}
}

// maxNames is how many names a finding lists.
const maxNames = 10

// listVolumes returns the names of the volumes and host folders to which the stack's services write.
func (p *planner) listVolumes() (names []string) {
	for _, s := range p.graph.services {
		for _, m := range cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			if isTemplate := strings.Contains(m.Source, "{{"); cluster.HoldsData(m) && !isTemplate {
				names = append(names, m.Source)
			}
		}
	}

	for _, v := range listOfStack[*cluster.Volume](p.Snap, p.Stack) {
		names = append(names, v.Name)
	}

	names = slices.DeleteFunc(names, cluster.IsAnchor)
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// listOfStack returns the records with a stack's label, sorted by name.
func listOfStack[T cluster.Object](snap *store.Snapshot, stack string) (found []T) {
	for o := range store.List[T](snap) {
		if _, of := cluster.SubjectOf(o); of == stack {
			found = append(found, o)
		}
	}

	slices.SortFunc(found, func(a, b T) int {
		nameA, _ := cluster.SubjectOf(a)
		nameB, _ := cluster.SubjectOf(b)
		return cmp.Compare(nameA, nameB)
	})
	return found
}

// DescribeRestriction returns the finding for something that a later deploy keeps closed.
func DescribeRestriction(r shoalapi.KeptRestriction) shoalapi.PlanFinding {
	remedy := shoalapi.Remedy{Action: shoalapi.ActionEndRestriction, Targets: []string{r.Name, r.Stack}}
	if r.Name == shoalapi.RestrictionMaintenance {
		remedy = shoalapi.Remedy{Action: shoalapi.ActionEndMaintenance, Targets: []string{r.Stack}}
	}

	return shoalapi.PlanFinding{
		Code:   check.KeptRestrictions,
		Text:   fmt.Sprintf("Keeping a restriction of %s for a later deploy: %s (%s).", r.Stack, r.Name, r.Text),
		Remedy: remedy,
	}
}
