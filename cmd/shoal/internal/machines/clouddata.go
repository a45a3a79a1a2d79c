package machines

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	volumetypes "github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const labelTask = "com.docker.swarm.task.id"

// volatileFolders hold nothing that outlasts a reboot.
var volatileFolders = []string{"/dev", "/proc", "/run", "/sys", "/var/run"}

// describeVolumes returns the volumes whose primary node has this ID.
func describeVolumes(all []cluster.VolumeStatus, nodeID string) (volumes []cloud.Volume) {
	for _, v := range all {
		if v.HomeID != nodeID {
			continue
		}

		described := cloud.Volume{Name: v.Name, LastBackup: "never"}
		if saved := v.Backup.Saved.At; !saved.IsZero() {
			described.LastBackup = volume.FormatAge(saved, time.Now())
		}
		volumes = append(volumes, described)
	}
	return volumes
}

// diskContents is what is known about a node's disk.
type diskContents struct {
	node       cloud.Node
	tracked    []cluster.VolumeStatus // of the whole swarm
	folders    []cluster.BackupPlaceSpec
	tasks      []swarm.Task
	volumes    []volumetypes.Volume
	containers []container.Summary
}

// FindStranded implements [cloud.Swarm].
func (r *cloudRun) FindStranded(ctx context.Context, n cloud.Node) ([]string, error) {
	if current := r.swarm.node(n.ID); current == nil || !isReady(*current) {
		return []string{"its disk, which cannot be checked since its node is down"}, nil
	}

	disk := diskContents{node: n}
	if err := r.readDisk(ctx, &disk); err != nil {
		return nil, fmt.Errorf("checking the data on %s: %w", n.Name, err)
	}
	return disk.listStranded(), nil
}

func (r *cloudRun) readDisk(ctx context.Context, disk *diskContents) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	api, err := daemon.NewClient(r.swarm.api, shoalapi.HeaderNode, disk.node.ID)
	if err != nil {
		return err
	}
	defer api.Close()

	volumes, err := api.VolumeList(ctx, client.VolumeListOptions{})
	if err != nil {
		return err
	}

	containers, err := api.ContainerList(ctx, client.ContainerListOptions{All: true})
	if err != nil {
		return err
	}

	tasks, err := r.swarm.api.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("node", disk.node.ID)})
	if err != nil {
		return err
	}

	disk.volumes, disk.containers, disk.tasks = volumes.Items, containers.Items, tasks.Items
	disk.tracked, err = volume.List(ctx, r.manager())
	if err != nil {
		return err
	}

	disk.folders, err = volume.ListFolderRepositories(ctx, r.manager())
	return err
}

// listStranded describes the data that neither moves with the tracked volumes nor exists elsewhere.
func (d diskContents) listStranded() (stranded []string) {
	for _, v := range d.volumes {
		isOnDisk := v.Driver == "local" && v.Options["type"] != "tmpfs" && !strings.Contains(v.Options["o"], "addr=")
		if isOnDisk && !d.isAccountedFor(v.Name) {
			stranded = append(stranded, "volume "+v.Name+", which the swarm does not move")
		}
	}

	hasReplicaHere := func(c cluster.CopyStatus) bool { return c.NodeID == d.node.ID && !c.At.IsZero() }
	for _, v := range d.tracked {
		if v.Lost && slices.ContainsFunc(v.Copies, hasReplicaHere) {
			stranded = append(stranded, "a replica of volume "+v.Ref+", whose primary node is lost")
		}
		if v.HomeID == d.node.ID && cluster.IsAnchor(v.Name) && len(v.UsedBy) == 0 { // no task names it any more
			stranded = append(stranded, "the folder that volume "+v.Name+" stands for")
		}
	}

	for _, c := range d.containers {
		if c.Labels[labelTask] == "" {
			stranded = append(stranded, "container "+strings.TrimPrefix(strings.Join(c.Names, ", "), "/"))
		}
	}
	for _, folder := range d.listWritableFolders() {
		stranded = append(stranded, "the path "+folder+", which a task can write to")
	}
	for _, p := range d.folders {
		stranded = append(stranded, "the backups in "+p.Address+", unless that folder is a network mount")
	}
	return stranded
}

// isAccountedFor reports whether a volume of the node will move, or is what its last move has left behind.
func (d diskContents) isAccountedFor(name string) bool {
	return slices.ContainsFunc(d.tracked, func(v cluster.VolumeStatus) bool {
		// What a restore or a recovery has set aside is not in the volume.
		hasMoved := v.LastMove != nil && v.LastMove.Source == cluster.SourceHome && v.LastMove.Err == ""
		isCopied := func(a cluster.AsideStatus) bool {
			return hasMoved && a.Name == name && a.Node == d.node.Name && a.Epoch+1 == v.Epoch && !a.Diverged
		}
		return (v.Name == name && v.HomeID == d.node.ID) || slices.ContainsFunc(v.Aside, isCopied)
	})
}

// listWritableFolders returns the sources of the tasks' writable bind mounts.
func (d diskContents) listWritableFolders() (folders []string) {
	for _, t := range d.tasks {
		if t.Spec.ContainerSpec == nil {
			continue
		}

		for _, m := range t.Spec.ContainerSpec.Mounts {
			contains := func(dir string) bool { return strings.HasPrefix(path.Clean(m.Source)+"/", dir+"/") }
			if m.Type == mount.TypeBind && !m.ReadOnly && !slices.ContainsFunc(volatileFolders, contains) {
				folders = append(folders, m.Source)
			}
		}
	}

	slices.Sort(folders)
	return slices.Compact(folders)
}
