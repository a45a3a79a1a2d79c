package visible

import (
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// publicLabels lists the labels that a viewer gets.
var publicLabels = []string{
	cluster.LabelStack, cluster.LabelRevision, cluster.LabelSide, cluster.LabelCanaryTask, roles.LabelShared,
}

// Labels returns the labels that the person gets of a record in the stack. A filter must match no others.
func (v View) Labels(stack string, labels map[string]string) map[string]string {
	if v.SeesValues(stack) {
		return labels
	}
	return withKeys(labels, publicLabels)
}

// Annotations returns the name, and the labels that the person gets, of a service, network, secret or config.
func (v View) Annotations(a swarm.Annotations) swarm.Annotations {
	if v.isWhole {
		return a
	}
	return swarm.Annotations{Name: a.Name, Labels: v.Labels(a.Labels[cluster.LabelStack], a.Labels)}
}

// Spec returns what the person gets of a service's spec, or of an earlier one. stack is the service's.
func (v View) Spec(stack string, spec swarm.ServiceSpec) swarm.ServiceSpec {
	if v.SeesValues(stack) {
		return spec
	}

	shown := onlyPublic(spec)
	shown.Labels = v.Labels(stack, spec.Labels)
	return shown
}

// Service returns what the person gets of a service.
func (v View) Service(s swarm.Service) swarm.Service {
	if v.isWhole {
		return s
	}

	stack := s.Spec.Labels[cluster.LabelStack]
	spec := s.Spec
	previous := s.PreviousSpec
	s.Spec, s.PreviousSpec = swarm.ServiceSpec{}, nil // they are most of the work, and need not be copied twice

	shown := onlyPublic(s)
	shown.Spec = v.Spec(stack, spec)
	if previous != nil {
		shown.PreviousSpec = new(v.Spec(stack, *previous))
	}
	if u := shown.UpdateStatus; u != nil {
		u.Message = v.Message(stack, u.Message)
	}
	return shown
}

// TaskLabels is [View.Labels] for a task.
func (v View) TaskLabels(snap *store.Snapshot, t *cluster.Task) map[string]string {
	if v.isWhole {
		return t.Labels
	}
	return v.Labels(StackOf(snap, t), t.Labels)
}

// Task returns what the person gets of whole, which describes the task t.
func (v View) Task(snap *store.Snapshot, t *cluster.Task, whole swarm.Task) swarm.Task {
	if v.isWhole {
		return whole
	}

	stack := StackOf(snap, t)
	shown := onlyPublic(whole)
	shown.Labels = v.Labels(stack, whole.Labels)
	if v.SeesValues(stack) {
		shown.Spec = whole.Spec
	}

	for i, a := range shown.NetworksAttachments {
		if _, ok := Get[*cluster.Network](v, snap, a.Network.ID); !ok && !a.Network.Spec.Ingress {
			shown.NetworksAttachments[i].Network = swarm.Network{ID: a.Network.ID}
		}
	}

	return shown
}

// Secret returns what the person gets of a secret.
func (v View) Secret(s swarm.Secret) swarm.Secret {
	shown := Public(v, s)
	shown.Spec.Annotations = v.Annotations(s.Spec.Annotations)
	if v.SeesValues(s.Spec.Labels[cluster.LabelStack]) {
		shown.Spec = s.Spec
	}
	return shown
}

// Config returns what the person gets of a config. A viewer has no data: a stack's revisions are configs.
func (v View) Config(c swarm.Config) swarm.Config {
	shown := Public(v, c)
	shown.Spec.Annotations = v.Annotations(c.Spec.Annotations)
	if v.SeesValues(c.Spec.Labels[cluster.LabelStack]) {
		shown.Spec = c.Spec
	}
	return shown
}

// Network returns what the person gets of a network. Its containers, peers and services may be any stack's.
func (v View) Network(n network.Inspect) network.Inspect {
	stack := n.Labels[cluster.LabelStack]
	shown := Public(v, n)
	shown.Labels = v.Labels(stack, n.Labels)
	if v.SeesValues(stack) {
		shown.Options, shown.IPAM = n.Options, n.IPAM
	}
	return shown
}

// Node returns what the person gets of a node.
func (v View) Node(n swarm.Node) swarm.Node {
	if v.SeesStack("") {
		return n
	}
	return onlyPublic(n)
}
