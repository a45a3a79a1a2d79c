package deploy

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// findImportedVolumes looks for the stack's new volumes on the nodes. A user may have filled one before the first
// deploy, with `run -v`, and Compose would use it. Only an admin can search; others deploy without.
func (d *Deployment) findImportedVolumes(ctx context.Context) error {
	names := d.listNewDeclaredVolumes()
	if len(names) == 0 || !d.isComposeMode() || d.preview.ID != "" {
		return nil
	}

	names, err := d.dropTrackedVolumes(ctx, names)
	if err != nil || len(names) == 0 {
		return err
	}

	search, _ := d.searchNodes(ctx, volumeSearchTimeout)
	for _, name := range names {
		// What a task has created, and the swarm does not track, was forgotten on purpose or is one node's own.
		isImport := func(v volume.Volume) bool {
			return v.Name == name && v.Labels[cluster.LabelStack] == "" && v.Options["device"] == ""
		}

		var holders []swarm.Node
		var hostnames []string
		for i, node := range search.nodes {
			if slices.ContainsFunc(search.volumes[i], isImport) {
				holders, hostnames = append(holders, node), append(hostnames, node.Description.Hostname)
			}
		}

		switch len(holders) {
		case 0, len(search.nodes): // a task finds the same wherever it starts
		case 1:
			d.progress.Printf("Volume %s exists on %s, so its services start with that data.", name, hostnames[0])
			d.adoptions = append(d.adoptions, cluster.VolumeRequest{Volume: name, Node: holders[0].ID})
		default:
			d.progress.Warnf("volume %s exists on %s, and starts empty on another node: "+
				"to choose its data, first run 'shoal volume adopt NODE %[1]s'", name, text.ListSome(hostnames, 5))
		}
	}
	return nil
}

// listNewDeclaredVolumes returns the local volumes that the files define, that a service would stay with, and that no
// deployed service of the stack mounts.
func (d *Deployment) listNewDeclaredVolumes() []string {
	following := slices.DeleteFunc(slices.Clone(d.stack.Services), func(s swarm.ServiceSpec) bool {
		return s.Mode.Global != nil || s.Mode.GlobalJob != nil || s.Labels[cluster.LabelData] == cluster.DataAny
	})

	declared := stackVolumes(following...)
	for _, s := range d.current {
		for _, name := range listVolumeSources(s.Spec) {
			delete(declared, name)
		}
	}

	return slices.DeleteFunc(slices.Sorted(maps.Keys(declared)), func(name string) bool {
		driver := declared[name]
		return cmp.Or(driver.Name, "local") != "local" || driver.Options["device"] != "" || cluster.IsAnchor(name)
	})
}

// dropTrackedVolumes returns the names that the cluster state lacks. That also knows the data on a node that is down.
func (d *Deployment) dropTrackedVolumes(ctx context.Context, names []string) ([]string, error) {
	var known []cluster.VolumeStatus
	_, err := daemon.DoJSON(ctx, d.cli, http.MethodGet, shoalapi.PathVolumes, daemon.MaxLongResponse, &known)
	for _, v := range known {
		names = slices.DeleteFunc(names, func(name string) bool { return name == v.Name })
	}
	return names, err
}
