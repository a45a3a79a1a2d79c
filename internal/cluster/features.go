package cluster

import (
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// level4Features lists the settings of a task that a version below [Level4] would store or run without understanding
// them. Each name fits in front of "needs a newer version".
var level4Features = []struct {
	name   string
	usedBy func(*swarm.ContainerSpec) bool
}{
	{"a secret as a variable", hasSecretVariables},
	{"a mount of an image", hasImageMounts},
	{"an image that only the swarm has", hasSwarmImage},
	{"a GPU", hasGPUs},
	{"a one-off command", isOneOffContainer},
	{"a hook (pre_start, post_start or pre_stop)", hasHooks},
}

// FindLevel4Feature names a setting of the template that needs [Level4], or returns "". Writing such a template raises
// the swarm's level, and older nodes get none of its tasks.
func FindLevel4Feature(t *swarm.TaskSpec) string {
	if t.ContainerSpec == nil {
		return ""
	}

	for _, f := range level4Features {
		if f.usedBy(t.ContainerSpec) {
			return f.name
		}
	}

	return ""
}

// FindAddedFeature is [FindLevel4Feature] for a template that replaces old, which is zero for a new service. It
// returns "" if old has such a setting already.
func FindAddedFeature(old, t *swarm.TaskSpec) string {
	if FindLevel4Feature(old) != "" {
		return ""
	}
	return FindLevel4Feature(t)
}

// FindAddedServiceFeature is [FindAddedFeature] for a whole service, whose labels may need [Level4] too.
func FindAddedServiceFeature(old, spec *swarm.ServiceSpec) string {
	if FollowsTag(spec) && !FollowsTag(old) {
		return "the label " + LabelImageCheck
	}
	if WantsCanaries(spec) && (!WantsCanaries(old) || !SameTasks(old, spec)) { // an older leader may have stored it
		return "the label " + LabelCanary
	}
	return FindAddedFeature(&old.TaskTemplate, &spec.TaskTemplate)
}

func hasImageMounts(c *swarm.ContainerSpec) bool {
	return slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool { return m.Type == mount.TypeImage })
}
