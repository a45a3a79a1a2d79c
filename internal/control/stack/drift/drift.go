// Package drift finds a stack's drift: the manual changes that were made to its services without a deploy, as with
// `service update`. It decides which of them a command keeps. It is pure.
//
// A manual change is a field in which a live spec differs from the live revision's spec. These do not count:
//
//   - a restart, and the version of a secret or config, which a rotation changes;
//   - the replica count of an autoscaled service, unless it is 0;
//   - what a policy fills in, and the order and defaults with which clients send a spec back;
//   - a value that a later revision has left behind, because it has failed or is still rolling out.
//
// An automatic image update makes a revision, and so is no manual change either.
//
// [Find] lists the changes, and [Apply] keeps some of them by the table in rules.go. A revision records the specs
// without what was kept, so a manual change stays one until a command undoes it. See
// docs/internals/design/safety-checks.md.
package drift

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/policy"
)

// Service is what a stack knows of one service. All specs must name a network in the same way.
type Service struct {
	// Deployed is the live revision's spec, or nil if the service was added manually.
	Deployed *swarm.ServiceSpec
	// Leftovers has the specs that later revisions may have given the service.
	Leftovers []swarm.ServiceSpec
	// KeptNewCode means that it has a failed revision's image or mounted files, which must stay for its data.
	KeptNewCode bool
	// KeptRestrictions means that an automatic rollback has left it some restrictions of a failed revision.
	KeptRestrictions bool
	// WasPruned means that a failed revision has removed it, and that it must stay away: another service has upgraded
	// its data.
	WasPruned bool
	// Live is nil if the service was removed.
	Live *swarm.ServiceSpec
}

// Change is one manual change.
type Change struct {
	Kind shoalapi.DriftKind
	// Setting is the Compose key, and Name that of a variable or label. Neither has a value.
	Setting, Name string

	field field // empty for a whole service
}

// IsImage reports whether the change is one of the image.
func (c Change) IsImage() bool { return c.field == imageField }

// SpecField returns the name of the changed field of the service, its task or its container, such as "Env".
func (c Change) SpecField() string {
	for _, name := range c.field.names() {
		if name != "TaskTemplate" && name != "ContainerSpec" {
			return name
		}
	}
	return ""
}

// Find returns the manual changes of a service, in a stable order.
func Find(s Service) []Change {
	switch {
	case s.Deployed == nil:
		return []Change{{Kind: shoalapi.DriftAdded}}
	case s.WasPruned:
		return nil
	case s.Live == nil:
		return []Change{{Kind: shoalapi.DriftRemoved}}
	case s.isUntouched():
		return nil
	}

	return slices.DeleteFunc(s.compare().changes, func(c Change) bool {
		isAutoscaled := c.Kind == shoalapi.DriftReplicas && cluster.Autoscales(s.Live)
		return isAutoscaled || c.field == platformsField // clients set these with the image
	})
}

// isUntouched reports whether the live spec equals the deployed one. That is the usual case, and is cheaper than a
// comparison by fields.
func (s Service) isUntouched() bool {
	live := *s.Live
	live.TaskTemplate.ForceUpdate = s.Deployed.TaskTemplate.ForceUpdate
	return control.SameSpec(live, *s.Deployed)
}

// comparison is a service that exists both live and in its revision.
type comparison struct {
	deployedSpec, liveSpec *swarm.ServiceSpec
	deployed, live         tree
	changes                []Change
	keptRestrictions       bool // see [Service]
}

func (s Service) compare() comparison {
	c := comparison{deployedSpec: withoutPolicy(s.Deployed), liveSpec: withoutPolicy(s.Live)}
	c.deployed, c.live = newTree(c.deployedSpec), newTree(c.liveSpec)
	c.keptRestrictions = s.KeptRestrictions

	fields := c.deployed.diff(c.live)
	for _, spec := range s.Leftovers {
		leftover := newTree(withoutPolicy(&spec))
		fields = slices.DeleteFunc(fields, func(f field) bool { return leftover.values[f] == c.live.values[f] })
	}

	narrowed := findNarrowed(c.deployedSpec, c.liveSpec)
	for _, f := range fields {
		change := Change{Kind: shoalapi.DriftSetting, field: f}
		change.Setting, change.Name = f.describe()

		switch hasReplicas := s.Live.Mode.Replicated != nil && s.Deployed.Mode.Replicated != nil; {
		case f == modeField && hasReplicas && cluster.IsStopped(s.Live):
			change.Kind, change.Setting = shoalapi.DriftStopped, "deploy.replicas"
		case f == modeField && hasReplicas:
			change.Kind, change.Setting = shoalapi.DriftReplicas, "deploy.replicas"
		case narrowed.Has(partOf(f)):
			change.Kind = shoalapi.DriftRestriction
		}
		c.changes = append(c.changes, change)
	}
	return c
}

// withoutPolicy returns a spec as its author has written it. The next write fills the policy's settings in again.
func withoutPolicy(spec *swarm.ServiceSpec) *swarm.ServiceSpec { return new(policy.Strip(*spec)) }

// SplitByOutcome divides a service's changes by whether the spec after still has them. after is nil for no service.
func SplitByOutcome(s Service, changes []Change, after *swarm.ServiceSpec) (kept, undone []Change) {
	var differing []field
	if s.Live != nil && after != nil && len(changes) > 0 {
		differing = newTree(withoutPolicy(s.Live)).diff(newTree(withoutPolicy(after)))
	}

	for _, c := range changes {
		if (s.Live == nil) != (after == nil) || slices.Contains(differing, c.field) {
			undone = append(undone, c)
		} else {
			kept = append(kept, c)
		}
	}
	return kept, undone
}

// Without returns a service's spec with the live revision's values in place of the given changes. The result lacks the
// settings of a policy.
func Without(s Service, changes []Change, spec *swarm.ServiceSpec) swarm.ServiceSpec {
	fields := map[field]bool{}
	for _, c := range changes {
		fields[c.field] = true
	}

	fields[platformsField] = fields[imageField]
	deployed := newTree(withoutPolicy(s.Deployed))
	return newTree(withoutPolicy(spec)).take(deployed, func(f field) bool { return fields[f] })
}

// WithImageOf returns spec with the image of source, and with that image's platforms.
func WithImageOf(source, spec *swarm.ServiceSpec) swarm.ServiceSpec {
	return newTree(spec).take(newTree(source), func(f field) bool { return f == imageField || f == platformsField })
}

// WithCodeOf is [WithImageOf], and also takes the mounts and configs of either spec that may hold code.
func WithCodeOf(source, spec *swarm.ServiceSpec) swarm.ServiceSpec {
	fields := append(listCodeFields(source, spec), platformsField, fileImageField)
	taken := newTree(spec).take(newTree(source), func(f field) bool { return slices.Contains(fields, f) })
	return WithProgramConfigsOf(source, &taken)
}

// WithProgramConfigsOf returns spec with the configs of source wherever either has one that looks like a program.
func WithProgramConfigsOf(source, spec *swarm.ServiceSpec) swarm.ServiceSpec {
	taken := cluster.CloneSpec(spec)
	takeConfigs(taken, source, cluster.ListChangedPrograms(&spec.TaskTemplate, &source.TaskTemplate))
	return *taken
}

// takeConfigs gives spec the configs that source has at the targets. Unlike [tree.take], it takes their versions.
func takeConfigs(spec, source *swarm.ServiceSpec, targets []string) {
	c, from := spec.TaskTemplate.ContainerSpec, source.TaskTemplate.ContainerSpec
	if c == nil || from == nil {
		return
	}

	for _, target := range targets {
		isThere := func(ref *swarm.ConfigReference) bool { return cluster.TargetOfConfig(ref) == target }
		switch own, theirs := slices.IndexFunc(c.Configs, isThere), slices.IndexFunc(from.Configs, isThere); {
		case theirs < 0:
			c.Configs = slices.DeleteFunc(c.Configs, isThere)
		case own < 0:
			c.Configs = append(c.Configs, new(*from.Configs[theirs]))
		default:
			c.Configs[own] = new(*from.Configs[theirs])
		}
	}
}

// listCodeFields returns the image's field, and those of the specs' mounts that may hold code.
func listCodeFields(specs ...*swarm.ServiceSpec) []field {
	fields := []field{imageField}
	for _, spec := range specs {
		for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			if cluster.MayHoldCode(m) {
				fields = append(fields, mountsField.child(m.Target))
			}
		}
	}
	return fields
}

// Merge returns onto with the fields that differ between from and to as to has them. The result lacks the settings of
// a policy.
func Merge(from, to, onto *swarm.ServiceSpec) swarm.ServiceSpec {
	source := newTree(withoutPolicy(to))
	changed := newTree(withoutPolicy(from)).diff(source)
	return newTree(withoutPolicy(onto)).take(source, func(f field) bool { return slices.Contains(changed, f) })
}

// Differ reports whether two specs differ in the field of the service, its task or its container that c concerns.
func (c Change) Differ(a, b *swarm.ServiceSpec) bool {
	return slices.ContainsFunc(newTree(a).diff(newTree(b)), func(f field) bool {
		return Change{field: f}.SpecField() == c.SpecField()
	})
}

// IsCovered reports whether each value of spec is also in deployed or in written. Both may be nil.
func IsCovered(spec, deployed, written *swarm.ServiceSpec) bool {
	if written != nil && control.SameSpec(*spec, *written) {
		return true
	}
	if deployed == nil {
		return false
	}

	t := newTree(withoutPolicy(spec))
	fields := t.diff(newTree(withoutPolicy(deployed)))
	if written == nil {
		return len(fields) == 0
	}

	unwritten := t.diff(newTree(withoutPolicy(written)))
	return !slices.ContainsFunc(fields, func(f field) bool { return slices.Contains(unwritten, f) })
}
