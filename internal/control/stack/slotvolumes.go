package stack

import (
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/lib/text"
)

// addSlotVolumes gives the services of a deploy their slot volumes. Their tasks then wait for the data's node, so a
// stack in the mode "swarm" is only told. declared has an element for each service.
func (s *submission) addSlotVolumes(declared []control.ImageVolumes) {
	var missed, unfollowed []string
	for i := range s.Services {
		spec := &s.Services[i].Spec
		s.warnOfNestedVolumes(spec, slices.Concat(declared[i].Paths, declared[i].Missed, declared[i].Transient))
		if !cluster.WantsSlotVolumes(spec) {
			continue
		}

		c := spec.TaskTemplate.ContainerSpec
		mounts := cluster.WithSlotVolumes(spec.Name, s.stack, c, declared[i].Paths)
		if cluster.IsComposeMode(spec.Labels) {
			if len(declared[i].Missed) > 0 {
				// The plain template stays in force while nothing else changes, so an unchanged file restarts nothing.
				plain := cluster.CloneSpec(spec).TaskTemplate
				plain.ContainerSpec.Mounts = mounts
				s.Services[i].Plain = &plain

				all := slices.Concat(declared[i].Paths, declared[i].Missed)
				mounts = cluster.WithSlotVolumes(spec.Name, s.stack, c, all)
				missed = append(missed, text.List(declared[i].Missed)+" of "+spec.Name)
			}

			c.Mounts = mounts
			if declared[i].IsUnknown {
				s.unreadVolumes = append(s.unreadVolumes, spec.Name)
			}
			continue
		}

		for _, m := range mounts {
			if cluster.IsSlotVolume(spec.Name, m) {
				unfollowed = append(unfollowed, m.Target+" of "+spec.Name)
			}
		}
	}

	if len(missed) > 0 {
		s.report(check.ImageVolume,
			"an earlier deploy could not read the VOLUME %s, so a task could move away from its data: "+
				"any deploy that replaces the service's tasks fixes that, and keeps the data", text.ListSome(missed, 5))
	}
	if len(unfollowed) > 0 {
		s.report(check.ImageVolume, "the data in %s is left behind when a task moves or starts beside the old one: "+
			"--mode compose makes tasks stay with it", text.ListSome(unfollowed, 5))
	}
}

// warnOfNestedVolumes names each VOLUME of a service's image that lies inside a named volume. It gets a volume of its
// own, so the named one stays empty there, as with Postgres 17 under the path of Postgres 18.
func (s *submission) warnOfNestedVolumes(spec *swarm.ServiceSpec, ofImage []string) {
	c := spec.TaskTemplate.ContainerSpec
	for _, target := range ofImage {
		target = path.Join("/", target)

		var nearest mount.Mount
		for _, m := range c.Mounts {
			m.Target = path.Clean(m.Target)
			if strings.HasPrefix(target+"/", m.Target+"/") && len(m.Target) > len(nearest.Target) {
				nearest = m
			}
		}

		isNamed := nearest.Type == mount.TypeVolume && nearest.Source != "" &&
			!cluster.HasDeliveryTo(&spec.TaskTemplate, nearest.Source)
		if isNamed && nearest.Target != target && !cluster.ShieldsCode(c, target) {
			s.report(check.ImageVolume,
				"the image of %s has the VOLUME %s, so the data there is not in the volume %s or in its backups: "+
					"mount a named volume at %[2]s", spec.Name, target, nearest.Source)
		}
	}
}

// warnOfMovedVolumes names each new VOLUME of a service's image that contains a named volume which the service has had.
// Postgres 18 has moved its data that way, and starts empty beside the files of 17. A VOLUME that has always been
// there is harmless, as with a named volume for the uploads of WordPress. olds and declared have an element for each
// service.
func (s *submission) warnOfMovedVolumes(olds []*cluster.Service, declared []control.ImageVolumes) {
	for i, old := range olds {
		// Only then do the old mounts show what the old image has declared.
		if old == nil || !cluster.IsComposeMode(old.Spec.Labels) || !cluster.WantsSlotVolumes(&old.Spec) {
			continue
		}

		spec, had := &s.Services[i].Spec, old.Spec.TaskTemplate.ContainerSpec.Mounts
		c := spec.TaskTemplate.ContainerSpec
		for _, target := range declared[i].Paths {
			target = path.Join("/", target)
			isThere := func(m mount.Mount) bool { return path.Clean(m.Target) == target }
			if slices.ContainsFunc(had, isThere) || slices.ContainsFunc(c.Mounts, isThere) || cluster.ShieldsCode(c, target) {
				continue
			}

			for _, m := range c.Mounts {
				isInside := m.Type == mount.TypeVolume && cluster.HoldsData(m) && strings.HasPrefix(m.Target, target+"/")
				if isInside && slices.ContainsFunc(had, func(o mount.Mount) bool { return o.Source == m.Source }) {
					s.report(check.ImageVolume,
						"the new image of %s has the VOLUME %s, above the volume %s at %s, so it may start empty "+
							"and keep its data outside that volume: see the image's notes on upgrading",
						spec.Name, target, m.Source, m.Target)
				}
			}
		}
	}
}

// warnOfTransientVolumes names the data that Compose would keep, and that the stack's compatibility mode does not.
func (s *submission) warnOfTransientVolumes(declared []control.ImageVolumes) {
	var targets []string
	for i, service := range s.Services {
		for _, target := range declared[i].Transient {
			targets = append(targets, target+" of "+service.Spec.Name)
		}
	}

	if len(targets) > 0 {
		s.report(check.ImageVolume,
			"the data in the VOLUME %s is lost whenever its task is replaced: to keep the data, deploy once with "+
				"'shoal deploy -p %s --mode compose'; for a cache, set %s=%s under deploy.labels",
			text.ListSome(targets, 5), s.stack, cluster.LabelData, cluster.DataAny)
	}
}
