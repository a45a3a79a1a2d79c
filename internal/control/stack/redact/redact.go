// Package redact makes the masks for the free text that the leader stores about a stack.
//
// The text is masked when it is written, and not when it is read: after a rollback or a rotation the swarm no longer
// knows the value that an error has quoted. See docs/internals/design/variables-and-secrets.md.
package redact

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/mask"
	"shoal.dev/shoal/internal/cluster/store"
)

// ForStack returns the mask for text about any service of a stack.
func ForStack(snap *store.Snapshot, stack string) mask.Mask {
	if stack == "" {
		return mask.Mask{}
	}

	var specs []*swarm.ServiceSpec
	for _, s := range snap.StackServices(stack) {
		specs = append(specs, &s.Spec)
	}
	return newMask(snap, stack, specs)
}

// ForTask returns the mask for what a node reports about a task, which may be older than its service's spec.
func ForTask(snap *store.Snapshot, t *cluster.Task) mask.Mask {
	spec := &swarm.ServiceSpec{Annotations: t.Annotations, TaskTemplate: t.Spec}
	spec.Name = t.ServiceName
	return newMask(snap, t.Labels[cluster.LabelStack], []*swarm.ServiceSpec{spec})
}

func newMask(snap *store.Snapshot, stack string, specs []*swarm.ServiceSpec) mask.Mask {
	record := snap.VariablesForDeploy(stack)
	variables := slices.Concat(record.Variables, cmp.Or(record.Undo, &cluster.VariablesUndo{}).Before)

	var values []mask.Value
	isStored := listFormerNames(snap, stack)
	for _, v := range variables {
		values, isStored[v.Name] = append(values, mask.Variable(v.Name, v.Value)), true
	}
	for _, name := range slices.Sorted(maps.Keys(record.Secrets)) {
		values = append(values, mask.Secret(name, record.Secrets[name]))
	}

	for _, spec := range specs {
		c := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
		for _, entry := range c.Env {
			// A task may still have an earlier value, under the variable's name or as the password in a URL.
			name, value, _ := strings.Cut(entry, "=")
			if isStored[name] || (len(isStored) > 0 && hasPassword(value)) {
				values = append(values, mask.Variable(name, value))
			}
		}
		for _, ref := range c.Secrets {
			if secret, ok := store.Get[*cluster.SecretData](snap, ref.SecretID); ok {
				values = append(values, mask.Secret(ref.SecretName, secret.Data))
			}
		}
	}
	if len(values) == 0 {
		return mask.Mask{}
	}

	var public []string
	for _, spec := range specs {
		public = append(public, mask.ListPublic(spec)...)
	}
	return mask.New(mask.MinLength, values, public)
}

// listFormerNames returns the variables that the stack's last deploys have read from the swarm, even if they are gone.
func listFormerNames(snap *store.Snapshot, stack string) map[string]bool {
	names := map[string]bool{}
	record, exists := store.Get[*cluster.Stack](snap, stack)
	if !exists {
		return names
	}

	for _, outcome := range record.Outcomes {
		for _, v := range cmp.Or(outcome.Inputs, &cluster.Inputs{}).Variables {
			if v.Source == cluster.InputFromSwarm {
				names[v.Name] = true
			}
		}
	}
	return names
}

func hasPassword(value string) bool {
	u, err := url.Parse(value)
	if err != nil {
		return false
	}

	_, isSet := u.User.Password()
	return isSet
}
