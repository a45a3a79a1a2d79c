package cluster

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// WithShownDefaults fills in the fields of a template that Docker never shows empty, and on which clients therefore
// rely. They are stored only with a change: a template that differs from its tasks' would restart them.
func WithShownDefaults(t swarm.TaskSpec) swarm.TaskSpec {
	if t.RestartPolicy != nil {
		r := *t.RestartPolicy
		r.Condition = cmp.Or(r.Condition, swarm.RestartPolicyConditionAny)
		r.MaxAttempts = cmp.Or(r.MaxAttempts, new(uint64))
		t.RestartPolicy = &r
	}
	if t.ContainerSpec == nil {
		return t
	}

	c := *t.ContainerSpec
	c.Isolation = cmp.Or(c.Isolation, "default")
	c.Privileges = privilegesWithDefaults(c.Privileges)
	c.Mounts = slices.Clone(c.Mounts)
	for i := range c.Mounts {
		m := &c.Mounts[i]
		if m.BindOptions != nil {
			options := *m.BindOptions
			options.Propagation = cmp.Or(options.Propagation, mount.PropagationRPrivate)
			m.BindOptions = &options
		}
	}

	t.ContainerSpec = &c
	t.Runtime = cmp.Or(t.Runtime, swarm.RuntimeContainer)
	return t
}

// privilegesWithDefaults names the modes of empty seccomp and AppArmor options.
func privilegesWithDefaults(p *swarm.Privileges) *swarm.Privileges {
	if p == nil {
		return nil
	}

	out := *p
	if s := p.Seccomp; s != nil && s.Mode == "" && len(s.Profile) == 0 {
		out.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeDefault}
	}
	if a := p.AppArmor; a != nil && a.Mode == "" {
		out.AppArmor = &swarm.AppArmorOpts{Mode: swarm.AppArmorModeDefault}
	}

	return &out
}
