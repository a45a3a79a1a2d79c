package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// externalVolumeTimeout limits the search of the nodes for external volumes.
const externalVolumeTimeout = 20 * time.Second

// checkExternalVolumes refuses an external volume that no node has, as Compose does. A task would create it, empty.
func (d *Deployment) checkExternalVolumes(ctx context.Context) error {
	untracked := d.listNewExternalVolumes()
	if len(untracked) == 0 || !d.isComposeMode() || d.preview.ID != "" { // a preview gets volumes of its own
		return nil
	}

	untracked, err := d.dropTrackedVolumes(ctx, untracked)
	if err != nil || len(untracked) == 0 {
		return err
	}

	search, err := d.searchNodes(ctx, externalVolumeTimeout)
	if errdefs.IsPermissionDenied(err) {
		d.progress.Warnf("no service has used the external volume %s yet, and only an admin can look for it on the "+
			"nodes: it starts empty on a node that lacks it", text.List(untracked))
		return nil
	}
	if err != nil {
		return err
	}

	var errs []error
	for _, name := range untracked {
		errs = append(errs, d.judgeExternalVolume(name, search))
	}
	return errors.Join(errs...)
}

// judgeExternalVolume decides about a volume that the cluster state does not know, by the nodes that have it.
func (d *Deployment) judgeExternalVolume(name string, search volumeSearch) error {
	var holders []swarm.Node
	var names []string
	mountsOtherFiles := false // as of an NFS server, so there is no data to follow
	for i, node := range search.nodes {
		for _, v := range search.volumes[i] {
			if v.Name == name {
				holders, names = append(holders, node), append(names, node.Description.Hostname)
				mountsOtherFiles = mountsOtherFiles || v.Options["device"] != ""
			}
		}
	}

	switch {
	case len(holders) == 0:
		message := fmt.Sprintf("external volume %q not found: check the name, or run 'shoal volume create %s'",
			name, name)
		if len(search.silent) > 0 {
			message += "; no answer came from " + text.ListSome(search.silent, 5)
		}
		return errors.New(progress.Wrap(message, "  "))
	case len(holders) == len(search.nodes): // a task finds it wherever it starts
	case len(holders) == 1 && !mountsOtherFiles:
		d.progress.Printf("External volume %s is on %s.", name, names[0])
		d.adoptions = append(d.adoptions, cluster.VolumeRequest{Volume: name, Node: holders[0].ID})
	default:
		d.progress.Warnf("external volume %s is only on %s, and starts empty on another node: "+
			"create it on each node, or keep its services there with a placement constraint",
			name, text.ListSome(names, 5))
	}
	return nil
}

// adoptVolumes makes the swarm track the external and imported volumes that only one node has, so tasks start there.
func (d *Deployment) adoptVolumes(ctx context.Context) error {
	if d.isDryRun {
		return nil
	}

	for _, request := range d.adoptions {
		err := daemon.SendJSON(ctx, d.cli, http.MethodPost, shoalapi.PathVolumeAdopt, request, nil)
		if err != nil && !errdefs.IsConflict(err) { // another deploy has done it meanwhile
			return fmt.Errorf("adopting volume %s: %w", request.Volume, daemon.WithoutPreamble(err))
		}
	}
	return nil
}

// listNewExternalVolumes returns the external volumes of this deploy that no deployed service of the stack mounts.
func (d *Deployment) listNewExternalVolumes() []string {
	var mounted []string
	for _, s := range d.current {
		mounted = append(mounted, listVolumeSources(s.Spec)...)
	}

	wanted := listVolumeSources(d.stack.Services...)
	return slices.DeleteFunc(d.stack.ExternalVolumes(), func(name string) bool {
		isTemplate := strings.Contains(name, "{{") // only a task knows the name
		return isTemplate || slices.Contains(mounted, name) || !slices.Contains(wanted, name)
	})
}

func listVolumeSources(specs ...swarm.ServiceSpec) (names []string) {
	for _, spec := range specs {
		for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			if m.Type == mount.TypeVolume {
				names = append(names, m.Source)
			}
		}
	}
	return names
}

// volumeSearch holds the volumes of all nodes.
type volumeSearch struct {
	nodes   []swarm.Node
	volumes [][]volume.Volume // for each of nodes
	silent  []string          // the names of the nodes that have not answered
}

func (d *Deployment) searchNodes(ctx context.Context, timeout time.Duration) (volumeSearch, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	cli := d.cli.Cli // a dry run's copy has no volumes
	nodes, err := cli.Client().NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return volumeSearch{}, err
	}

	search := volumeSearch{nodes: nodes.Items, volumes: make([][]volume.Volume, len(nodes.Items))}
	refusals := make([]error, len(nodes.Items))
	search.silent = askNodes(cli, nodes.Items, func(api client.APIClient, i int) error {
		list, err := api.VolumeList(ctx, client.VolumeListOptions{})
		search.volumes[i] = list.Items
		if errdefs.IsPermissionDenied(err) {
			refusals[i] = err
		}
		return err
	})
	return search, cmp.Or(refusals...)
}
