package operation

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/volume/homes"
)

// NodeVolumes is a node's answer to the question which volumes it has.
type NodeVolumes struct {
	*cluster.Node
	HasAnswered bool
	Volumes     []volume.Volume
}

// addDataRemoval completes the stages of a stack's removal with its objects, and with its volumes if the request says
// so. The secrets go after the volumes, because data that is left after a failure may need its keys.
func (p *planner) addDataRemoval(
	stages [][]cluster.OperationStep,
	objects []cluster.OperationStep,
) [][]cluster.OperationStep {
	volumes := p.planVolumeRemoval()

	var keys []cluster.OperationStep
	for _, step := range objects {
		isKeyRemoval := step.Object == cluster.KindSecret && step.Action == cluster.OperationRemove
		if len(stages) == 0 || (len(volumes) > 0 && isKeyRemoval) {
			keys = append(keys, step)
		} else {
			stages[len(stages)-1] = append(stages[len(stages)-1], step)
		}
	}
	return slices.DeleteFunc(append(stages, volumes, keys), func(s []cluster.OperationStep) bool { return len(s) == 0 })
}

// planKeptSecretsRemoval removes the secrets that an earlier removal has left for the stack's data.
func (p *planner) planKeptSecretsRemoval() (steps []cluster.OperationStep) {
	for _, s := range listOfStack[*cluster.Secret](p.Snap, p.Stack) {
		if s.Spec.Labels[cluster.LabelKept] == cluster.KeptForVolumes && p.deletesAllData() {
			steps = append(steps, newRemoval(cluster.KindSecret, s.Spec.Name, s.ID))
		}
	}
	return steps
}

// planVolumeRemoval deletes the stack's own volumes on each node, and names its others.
func (p *planner) planVolumeRemoval() (steps []cluster.OperationStep) {
	if !p.request.Removal.DeletesVolumes {
		return nil
	}

	isOwn := p.matchDeletedVolumes()
	p.findUnreachableVolumes(isOwn)

	for _, n := range p.Nodes {
		host := n.Description.Hostname
		switch {
		case n.Status.State != swarm.NodeStateReady:
			p.find(check.DownNode, shoalapi.Remedy{}, "node %s is %s and keeps its volumes", host, n.Status.State)
		case !n.HasAnswered:
			p.find(check.UnreachableVolume, shoalapi.Remedy{Text: "Try again."}, "node %s has not listed its volumes",
				host)
		}

		for _, v := range n.Volumes {
			switch {
			case v.Labels[cluster.LabelStack] != p.Stack:
			case isOwn(v.Name):
				step := newRemoval(cluster.KindVolume, v.Name, n.ID)
				step.Node = host
				steps = append(steps, step)
			default:
				byHand := shoalapi.Remedy{Text: "To delete it: shoal --node " + host + " volume rm " + v.Name}
				p.find(check.KeptObject, byHand, "Keeping volume %s on %s", v.Name, host)
			}
		}
	}
	return steps
}

func (p *planner) matchDeletedVolumes() func(name string) bool {
	var deployed []swarm.ServiceSpec
	for s := range store.List[*cluster.Service](p.Snap) {
		deployed = append(deployed, s.Spec)
	}
	return matchOwnVolumes(p.Stack, p.request.Removal.Declared, deployed)
}

// deletesAllData reports whether the removal leaves no data that may need a secret, such as an external volume.
func (p *planner) deletesAllData() bool {
	if !p.request.Removal.DeletesVolumes {
		return false
	}

	isDeleted := p.matchDeletedVolumes()
	for v := range store.List[*cluster.Volume](p.Snap) {
		if slices.Contains(v.Owners, cluster.StackOwner(p.Stack)) && homes.HoldsData(v) && !isDeleted(v.Name) {
			return false
		}
	}

	stays := func(m mount.Mount) bool {
		isForEachSlot := strings.Contains(m.Source, "{{") // these have records
		return cluster.HoldsData(m) && !isForEachSlot && !isDeleted(m.Source)
	}
	return !slices.ContainsFunc(p.listSpecs(), func(spec swarm.ServiceSpec) bool {
		return slices.ContainsFunc(cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts, stays)
	})
}

// findUnreachableVolumes finds the volumes whose data would come back after their deletion.
func (p *planner) findUnreachableVolumes(isOwn func(name string) bool) {
	for v := range store.List[*cluster.Volume](p.Snap) {
		switch {
		case !isOwn(v.Name):
		case v.Moving != nil:
			cancel := shoalapi.Remedy{Text: "Wait, or run 'shoal volume move --cancel " + homes.Ref(p.Snap, v) + "'."}
			p.find(check.UnreachableVolume, cancel, "volume %s is being moved or restored", v.Name)
		case homes.IsLost(p.Snap, v):
			forget := shoalapi.Remedy{Text: "Wait, or run 'shoal volume forget " + homes.Ref(p.Snap, v) + "'."}
			p.find(check.UnreachableVolume, forget, "volume %s is on %s (lost)", v.Name, homes.Hostname(p.Snap, v.Home))
		}
	}
}

// slotInVolumeName matches what follows the service in a slot volume's name. A global service's slots are node IDs.
var slotInVolumeName = regexp.MustCompile(`^\.(\d+|[0-9a-z]{25})\.[^@]+$`)

// matchOwnVolumes returns a test for the declared volumes, and the slot volumes of the declared services. It fails for
// a volume that any service mounts as an external one, or from outside the stack, and for an anchor: the host folder
// stays, so the swarm must remember its node.
func matchOwnVolumes(stack string, declared shoalapi.DeclaredObjects, deployed []swarm.ServiceSpec) func(string) bool {
	foreign := map[string]bool{}
	for _, spec := range deployed {
		for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			owner := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels[cluster.LabelStack]
			if owner != stack || spec.Labels[cluster.LabelStack] != stack {
				foreign[m.Source] = true
			}
		}
	}

	return func(name string) bool {
		name, _, _ = strings.Cut(name, "@") // what a move has set aside goes with its volume
		isOfSlot := slices.ContainsFunc(declared.Services, func(service string) bool {
			rest, isOfService := strings.CutPrefix(name, service)
			return isOfService && slotInVolumeName.MatchString(rest)
		})
		return (slices.Contains(declared.Volumes, name) || isOfSlot) && !foreign[name] && !cluster.IsAnchor(name)
	}
}
