package takeover

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/text"
)

// shownFiles limits the paths in a remark.
const shownFiles = 3

// maxScratchLooks limits the scratch files of a container that are looked at.
const maxScratchLooks = 100

// scratchDirs hold what a container does not miss after a restart. Compose puts secrets into secretsDir.
var scratchDirs = []string{"/tmp", "/run", "/dev", "/var/tmp", "/var/run", "/var/log", "/var/cache", "/var/lock"}

const secretsDir = "/run/secrets"

func (c *containers) plan(ctx context.Context, members []*member, to fleet.Side) (remarks fleet.Remarks, err error) {
	for _, m := range members {
		l, err := c.locate(ctx, m, fleet.Shoal)
		if err != nil {
			return nil, err
		}

		var more fleet.Remarks
		if to == fleet.Shoal {
			more, err = c.planTakeover(ctx, l)
		} else {
			more, err = c.planUndo(ctx, l, members)
		}
		if err != nil {
			return nil, err
		}

		for _, r := range more { // members share networks and neighbours
			if !slices.Contains(remarks, r) {
				remarks = append(remarks, r)
			}
		}
	}

	return remarks, nil
}

func (c *containers) planTakeover(ctx context.Context, l located) (fleet.Remarks, error) {
	remarks, err := c.planNetworks(ctx, l)
	if err != nil {
		return nil, err
	}
	if l.container != nil {
		remarks.Add(fleet.Refusal, l.Name, "exists in Shoal already: shoal --node %s rm %s", l.Node, l.Name)
	}

	files, err := c.listOwnFiles(ctx, l.member, fleet.Docker)
	if i := slices.IndexFunc(files, func(file string) bool { return isBelow(file, secretsDir) }); i >= 0 {
		remarks.Add(fleet.Refusal, l.Name, "has %s inside the container, from where nothing is copied: "+
			"give the secret a 'file:' in the Compose file", files[i])
	} else if len(files) > 0 {
		remarks.Add(fleet.Loss, l.Name, "starts without what it has outside of volumes, as when it is created anew: %s",
			text.ListSome(files, shownFiles))
	}

	return remarks, err
}

func (c *containers) planNetworks(ctx context.Context, l located) (remarks fleet.Remarks, err error) {
	for _, name := range slices.Sorted(maps.Keys(l.saved.Networks)) {
		ours, err := c.findNetwork(ctx, l.member, name, fleet.Shoal)
		if err != nil {
			return nil, err
		}

		theirs, err := c.findNetwork(ctx, l.member, name, fleet.Docker)
		if err != nil {
			return nil, err
		}

		switch wanted := l.saved.Networks[name]; {
		case ours != nil && (ours.Driver != wanted.Driver || ours.Internal != wanted.Internal ||
			wanted.Driver == driverOverlay && !ours.Attachable ||
			ours.Labels[labelProject] != wanted.Labels[labelProject]):
			remarks.Add(fleet.Refusal, name, "is another network in Shoal: shoal --node %s network rm %s", l.Node, name)
		case theirs == nil || wanted.Driver != driverBridge || len(theirs.IPAM.Config) == 0:
		case theirs.Options[optionBridgeName] != "":
			remarks.Add(fleet.Note, name, "gets a new subnet and interface; %s and %s stay with Docker",
				theirs.IPAM.Config[0].Subnet, theirs.Options[optionBridgeName])
		default:
			remarks.Add(fleet.Note, name, "gets a new subnet; %s stays with Docker", theirs.IPAM.Config[0].Subnet)
		}
	}

	return remarks, nil
}

// listOwnFiles returns the paths that a member's container on a side has written outside of its mounts.
func (c *containers) listOwnFiles(ctx context.Context, m *member, side fleet.Side) ([]string, error) {
	l, err := c.locate(ctx, m, side)
	if err != nil || l.container == nil {
		return nil, err
	}

	diff, err := l.api.ContainerDiff(ctx, l.container.ID, client.ContainerDiffOptions{})
	if err != nil {
		return nil, err
	}

	files, scratch := findOwnFiles(diff.Changes, l.container)
	return append(findPlacedFiles(ctx, l, scratch), files...), nil
}

// findPlacedFiles returns those of a container's scratch files that were put there from outside, as Compose does with a
// config's content. They came in an archive, so their times are whole seconds.
func findPlacedFiles(ctx context.Context, l located, scratch []string) (placed []string) {
	slices.SortStableFunc(scratch, func(a, b string) int { return strings.Count(a, "/") - strings.Count(b, "/") })
	for _, file := range scratch[:min(len(scratch), maxScratchLooks)] {
		found, err := l.api.ContainerStatPath(ctx, l.container.ID, client.ContainerStatPathOptions{Path: file})
		if err == nil && found.Stat.Mode.IsRegular() && found.Stat.Mtime.Nanosecond() == 0 { // it may be gone by now
			placed = append(placed, file)
		}
	}

	return placed
}

// findOwnFiles returns the changed paths, sorted, without their folders and mount points.
func findOwnFiles(changes []container.FilesystemChange, c *container.InspectResponse) (files, scratch []string) {
	ignored := slices.Concat([]string{"/sbin/docker-init", "/usr/sbin/docker-init", c.Config.WorkingDir},
		slices.Collect(maps.Keys(c.HostConfig.Tmpfs)))
	for _, mt := range c.Mounts {
		ignored = append(ignored, mt.Destination)
	}

	isFolder := map[string]bool{}
	for _, change := range changes {
		isFolder[change.Path[:max(0, strings.LastIndex(change.Path, "/"))]] = true
	}

	for _, change := range changes {
		isIn := func(dir string) bool { return change.Path == dir || isBelow(change.Path, dir) }
		switch {
		case change.Kind == container.ChangeDelete, isFolder[change.Path], slices.Contains(ignored, change.Path),
			strings.Contains(change.Path, "/__pycache__"):
		case slices.ContainsFunc(scratchDirs, isIn) && !isBelow(change.Path, secretsDir):
			scratch = append(scratch, change.Path)
		default:
			files = append(files, change.Path)
		}
	}

	slices.Sort(files)
	slices.Sort(scratch)
	return files, scratch
}

func (c *containers) planUndo(ctx context.Context, l located, members []*member) (fleet.Remarks, error) {
	remarks, err := c.planNewcomers(ctx, l, members)
	if err != nil || l.container == nil {
		return remarks, err
	}

	if l.container.Config.Labels[labelComposeHash] != l.saved.Config.Labels[labelComposeHash] {
		remarks.Add(fleet.Note, l.Name, "was created anew since; Docker runs it with the settings of the takeover")
	}
	if l.container.HostConfig.AutoRemove {
		remarks.Add(fleet.Refusal, l.Name, "was started with --rm since, so a stop would remove it: stop it yourself")
	}
	if c.request.DiscardChanges {
		return remarks, nil
	}

	if l.container.Image != l.saved.ShoalImage {
		remarks.Add(fleet.Risk, l.Name, "has had a new image since, %s, so Docker's old one would meet newer data",
			withoutDigest(l.container.Config.Image))
	}

	for _, mt := range sortMounts(l.container.Mounts) {
		if mt.Type == mount.TypeVolume && !l.saved.mountsVolume(mt.Name) {
			remarks.Add(fleet.Risk, l.Name, "has had another volume at %s since, which does not go back",
				mt.Destination)
		}
	}

	files, err := c.listOwnFiles(ctx, l.member, fleet.Shoal)
	if len(files) > 0 {
		remarks.Add(fleet.Loss, l.Name, "is removed with what it has outside of volumes: %s",
			text.ListSome(files, shownFiles))
	}

	return remarks, err
}

// planNewcomers refuses an undo while Shoal has other containers in a member's project, or on its volumes.
func (c *containers) planNewcomers(ctx context.Context, l located, members []*member) (remarks fleet.Remarks, _ error) {
	list, err := l.api.ContainerList(ctx, client.ContainerListOptions{All: true})
	for _, other := range list.Items {
		i := slices.IndexFunc(other.Names, func(name string) bool { return strings.LastIndex(name, "/") == 0 })
		if i < 0 || other.Labels[labelServiceName] != "" || findMember(members, l.Node, other.Names[i][1:]) != nil {
			continue
		}

		name := other.Names[i][1:]
		sharesVolume := slices.ContainsFunc(other.Mounts, func(mt container.MountPoint) bool {
			return mt.Type == mount.TypeVolume && l.saved.mountsVolume(mt.Name)
		})
		if sharesVolume || l.Unit == (unit{unitProject, other.Labels[labelProject]}) {
			remarks.Add(fleet.Refusal, name, "has joined %s since, and Docker has no such container. "+
				"Remove it first: shoal --node %s rm -f %s", l.Unit.Name, l.Node, name)
		}
	}

	return remarks, err
}

// mountsVolume reports whether the container asks for a volume.
func (d definition) mountsVolume(name string) bool {
	return slices.ContainsFunc(d.HostConfig.Binds, func(b string) bool { return strings.HasPrefix(b, name+":") }) ||
		slices.ContainsFunc(d.HostConfig.Mounts, func(m mount.Mount) bool { return m.Source == name })
}
