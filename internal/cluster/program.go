package cluster

import (
	"cmp"
	"maps"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// ProgramChange says how far the program of one task template differs from that of another. Any changed program may
// upgrade the files in a volume, so that the earlier program can no longer read them.
type ProgramChange int

// The values of [ProgramChange], from the least to the most. They do not say whether a file or a stored variable has
// caused the change.
const (
	// SameProgram allows other limits, ports, placement and the like.
	SameProgram ProgramChange = iota
	// NewSettings is another command, environment, config, secret or single mounted file. That is more often a typo than
	// an upgrade, but some images choose their version by a variable.
	NewSettings
	// NewCode is another image, or other files in a mounted folder of the project.
	NewCode
)

// CompareProgram returns how the program of after differs from that of before. singleFiles has the targets of those
// mounts of after that are known to be one file. Any other changed mount of the project's files counts as code.
func CompareProgram(before, after *swarm.TaskSpec, singleFiles ...string) ProgramChange {
	a := cmp.Or(before.ContainerSpec, &swarm.ContainerSpec{})
	b := cmp.Or(after.ContainerSpec, &swarm.ContainerSpec{})

	filesA, filesB := mapMountedImages(a), mapMountedImages(b)
	hasSameFiles := maps.Equal(filesA, filesB)
	for _, target := range singleFiles {
		delete(filesA, path.Clean(target))
		delete(filesB, path.Clean(target))
	}

	switch {
	case !sameImage(a.Image, b.Image), !maps.Equal(filesA, filesB):
		return NewCode
	case !hasSameFiles, !sameSettings(a, b):
		return NewSettings
	}
	return SameProgram
}

// CompareProgramOf is [CompareProgram] for one of the stack's services, with the single files that the stack's rollout
// knows of. s may be nil.
func (s *Stack) CompareProgramOf(serviceID string, before, after *swarm.TaskSpec) ProgramChange {
	var singleFiles []string
	if s != nil && s.Rollout != nil {
		for _, c := range s.Rollout.Changes {
			if c.ID == serviceID {
				singleFiles = c.SingleFiles
			}
		}
	}
	return CompareProgram(before, after, singleFiles...)
}

// CodeOf returns a text that identifies a service's image together with the files that it mounts from the project.
func CodeOf(spec *swarm.ServiceSpec) string {
	code := ImageOf(spec)
	mounted := mapMountedImages(cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}))
	for _, target := range slices.Sorted(maps.Keys(mounted)) {
		code += " " + target + "=" + mounted[target]
	}
	return code
}

// mapMountedImages returns the images that a container mounts, by target. The files of a ./ mount reach a task that way.
func mapMountedImages(c *swarm.ContainerSpec) map[string]string {
	images := map[string]string{}
	for _, m := range c.Mounts {
		if m.Type == mount.TypeImage {
			images[path.Clean(m.Target)] = m.Source
		}
	}
	return images
}

func sameSettings(a, b *swarm.ContainerSpec) bool {
	sameConfig := func(x, y *swarm.ConfigReference) bool { return x.ConfigName == y.ConfigName }
	sameSecret := func(x, y *swarm.SecretReference) bool { return x.SecretName == y.SecretName }

	return slices.Equal(a.Command, b.Command) && slices.Equal(a.Args, b.Args) && slices.Equal(a.Env, b.Env) &&
		slices.EqualFunc(a.Configs, b.Configs, sameConfig) && slices.EqualFunc(a.Secrets, b.Secrets, sameSecret)
}
