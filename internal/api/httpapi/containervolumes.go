package httpapi

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/lib/text"
)

// volumeHomesTimeout bounds how long a worker's new container waits for a manager.
const volumeHomesTimeout = 2 * time.Second

// checkVolumeHomes refuses to create an empty volume for a container if a stack in the mode "compose" has that volume's
// data on another node. A backup with `run -v` would succeed and save nothing. It only warns where the container may
// be a restore by hand: in the mode "swarm", if the data is lost, and if this node has a namesake already. So does a
// worker that cannot ask a manager, since it must be able to run containers alone.
func (a *api) checkVolumeHomes(ctx context.Context, config *container.HostConfig) (warnings []string, _ error) {
	names := listNamedVolumes(config)
	if len(names) == 0 || a.Homes == nil || a.Swarm == nil || a.Volumes == nil {
		return nil, nil
	}

	asking, cancel := context.WithTimeout(ctx, volumeHomesTimeout)
	defer cancel()

	isNew := func(name string) bool {
		_, err := a.Volumes.InspectVolume(ctx, name)
		return errdefs.IsNotFound(err)
	}

	info := a.Swarm.Info(ctx)
	for _, name := range names {
		found, err := a.Homes.FindVolumeElsewhere(asking, name, info.NodeID)
		if err != nil && isNew(name) {
			warnings = append(warnings, fmt.Sprintf("the container gets a new, empty volume %s, "+
				"and no manager could tell whether the swarm has that volume's data on another node", name))
		}
		nodes := found.Hostnames
		if len(nodes) == 0 {
			continue
		}

		problem := fmt.Sprintf("the swarm's volume %s is on %s", name, text.ListSome(nodes, 3))
		advice := fmt.Sprintf("to use that data, repeat the command with 'shoal --node %s'", nodes[0])
		if found.IsLost {
			advice = fmt.Sprintf("that data is lost, and to go on with this volume, run 'shoal volume adopt %s %s'",
				info.NodeID, name)
		}
		if !info.ControlAvailable {
			advice += " on a manager"
		}

		if found.IsComposeMode && !found.IsLost && isNew(name) {
			return nil, invalidArgument("%s, and the container would get an empty one: %s; "+
				"for a separate volume on this node, first run 'shoal volume create %s'", problem, advice, name)
		}
		warnings = append(warnings, problem+", and the container gets another volume of that name: "+advice)
	}
	return warnings, nil
}

// listNamedVolumes returns the volumes that a container mounts by their names.
func listNamedVolumes(config *container.HostConfig) (names []string) {
	for _, bind := range config.Binds {
		if source, _, hasTarget := strings.Cut(bind, ":"); hasTarget && !strings.HasPrefix(source, "/") {
			names = append(names, source)
		}
	}

	for _, m := range config.Mounts {
		if m.Type == mount.TypeVolume && m.Source != "" {
			names = append(names, m.Source)
		}
	}
	return names
}
