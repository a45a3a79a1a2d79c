package files

import (
	"fmt"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
)

// nameUses records what has the name of a source's volume. The named volume bind-x is named like that of ./x.
type nameUses struct {
	// isDeclared is set if the files mount a named volume with that name. An external one is meant to be the source's.
	isDeclared bool
	// servesFolder and servesNamed are set if a deployed service mounts it for the source, or for that named volume.
	servesFolder, servesNamed bool
	// mayBeLeft is set if the volume exists, and nothing shows that its data is not the source's.
	mayBeLeft bool
}

func (p *planner) findNameUses(source string) (uses nameUses) {
	volume := volumeName(p.stack.Name, source)
	isVolume := func(m mount.Mount) bool { return m.Type == mount.TypeVolume && m.Source == volume }

	type mountPoint struct{ service, target string }
	declared := map[mountPoint]bool{}
	for service, c := range p.stack.Containers {
		for _, m := range c.Mounts {
			if isVolume(m) && m.VolumeOptions != nil && m.VolumeOptions.Labels[cluster.LabelStack] != "" {
				uses.isDeclared, declared[mountPoint{service, path.Clean(m.Target)}] = true, true
			}
		}
	}

	for service, mounts := range p.stack.Deployed {
		for _, m := range mounts {
			if isVolume(m) {
				isNamed := declared[mountPoint{service, path.Clean(m.Target)}]
				uses.servesNamed, uses.servesFolder = uses.servesNamed || isNamed, uses.servesFolder || !isNamed
			}
		}
	}

	isSeededInstead := uses.isDeclared && slices.Contains(p.stack.Volumes, filledName(p.stack.Name, source))
	uses.mayBeLeft = slices.Contains(p.stack.Volumes, volume) && !uses.servesNamed && !isSeededInstead
	return uses
}

// checkNamesake refuses to merge a source's volume with a named volume. It only warns if the two may be one already.
func (p *planner) checkNamesake(c *Choice, s origin) error {
	uses := p.findNameUses(c.Bind.Source)
	if !uses.isDeclared {
		return nil
	}

	isDeployedAsBoth := uses.servesFolder && uses.servesNamed
	mayHaveBeenBoth := !uses.servesFolder && uses.mayBeLeft
	if !isDeployedAsBoth && !mayHaveBeenBoth {
		return fmt.Errorf("would share its files with the named volume %s, since its own volume has that name: "+
			"rename that volume or the folder, whichever is new; to share the files, mount %s in both places",
			s.volume, s.name)
	}

	c.warn("%s is in %s, which is also a named volume. Both show the same files, and compose down -v deletes them: "+
		"move the named volume's data to a volume with another name", s.name, s.volume)
	return nil
}
