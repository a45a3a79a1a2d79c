package takeover

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/text"
)

// defaultDockerRoot is the data-root that "docker-paths" maps to Shoal's.
const defaultDockerRoot = "/var/lib/docker"

// portableTypes lists the file systems of which every node mounts the same, or that hold nothing.
var portableTypes = []string{"ceph", "cifs", "glusterfs", "nfs", "nfs4", "smb3", "tmpfs"}

// listVolumeOptions returns the options of Docker's volumes, by the name of the node and of the volume.
func (s *services) listVolumeOptions(ctx context.Context) (map[string]map[string]map[string]string, error) {
	var mu sync.Mutex
	found := map[string]map[string]map[string]string{}
	err := s.fleet.Each(func(n *fleet.Node) error {
		list, err := n.Docker.VolumeList(ctx, client.VolumeListOptions{})
		byName := map[string]map[string]string{}
		for _, v := range list.Items {
			byName[v.Name] = v.Options
		}

		mu.Lock()
		defer mu.Unlock()
		found[n.Name] = byName
		return err
	})

	return found, err
}

func isPortable(options map[string]string) bool {
	return slices.Contains(portableTypes, options["type"])
}

// findReasonToStay names what ties a replicated service to its nodes although neither side would keep it there, or "".
func (v *dockerView) findReasonToStay(spec *swarm.ServiceSpec) string {
	if spec.Mode.Replicated == nil {
		return ""
	}

	if i := slices.IndexFunc(spec.TaskTemplate.ContainerSpec.Mounts, v.isTiedToNode); i >= 0 {
		return spec.TaskTemplate.ContainerSpec.Mounts[i].Source
	}

	for _, p := range listPorts(spec) {
		if p.PublishMode == swarm.PortConfigPublishModeHost && p.PublishedPort != 0 {
			return fmt.Sprint("port ", p.PublishedPort)
		}
	}

	return ""
}

// isTiedToNode reports whether a mount may have other files on another node, and Shoal would not follow them.
func (v *dockerView) isTiedToNode(mt mount.Mount) bool {
	switch {
	case mt.Type == mount.TypeBind:
		return !isSystemPath(path.Clean(mt.Source))
	case mt.Type != mount.TypeVolume, mt.Source == "":
		return false
	case carry.MountsOtherFiles(carry.MountDriver(mt).Options):
		return !isPortable(carry.MountDriver(mt).Options)
	case strings.Contains(mt.Source, ".Node."):
		return true
	}

	// It may have been created by hand. A node without that definition would make an empty volume.
	defined, portable := 0, 0
	for _, volumes := range v.volumeOptions {
		if options := volumes[mt.Source]; carry.MountsOtherFiles(options) {
			defined++
			if isPortable(options) {
				portable++
			}
		}
	}

	return defined > 0 && portable < len(v.hostnames)
}

// checkWhereabouts names the data of which no running task shows where it is. tasks are those that are to run.
func (v *dockerView) checkWhereabouts(m *member, spec *swarm.ServiceSpec, tasks []swarm.Task) {
	var idle []string // nodes on which only a task is that does not run
	for _, t := range tasks {
		if node := v.nodeNames[t.NodeID]; t.NodeID != "" && !slices.Contains(m.Nodes, node) {
			idle = append(idle, node)
		}
	}

	idle = slices.Compact(slices.Sorted(slices.Values(idle)))
	for _, mt := range spec.TaskTemplate.ContainerSpec.Mounts {
		options := carry.MountDriver(mt).Options
		isCopied := mt.Type == mount.TypeVolume && mt.Source != "" && !carry.MountsOtherFiles(options)
		isTied := spec.Mode.Replicated != nil && v.isTiedToNode(mt)
		isPerSlot := strings.Contains(mt.Source+options["device"], ".Task.Slot")
		switch {
		case isCopied && strings.Contains(mt.Source, "{{") && (m.Running == 0 || m.Running < len(tasks)):
			m.remarks.Add(fleet.Risk, m.Name, "gets empty volumes for %s, since only a task that runs shows their "+
				"names: start all its tasks in Docker first", mt.Source)
		case len(idle) > 0 && len(v.hostnames) > 1 && (isTied || isCopied && len(tasks) > 1):
			m.remarks.Add(fleet.Risk, m.Name, "its task on %s does not run, and may start in Shoal without its "+
				"files of %s: wait until it runs", text.List(idle), mt.Source)
		case isTied && isPerSlot && len(m.Nodes) > 1:
			m.remarks.Add(fleet.Risk, m.Name, "has files for each slot in %s, and a slot may start on another node "+
				"than its files: make each slot a service of its own", mt.Source)
		}
	}
}

// refuseVolumeBinds refuses the members that bind a folder of Docker's volumes, and joins them to that volume's users.
// Such a bind would go on with the files that the takeover leaves behind as the way back.
func refuseVolumeBinds(members []*member, nodes []*fleet.Node) {
	roots := []string{defaultDockerRoot}
	for _, n := range nodes {
		roots = append(roots, n.DockerRoot)
	}

	roots = slices.Compact(slices.Sorted(slices.Values(roots)))
	for _, m := range members {
		for _, l := range m.links {
			for _, root := range roots {
				rest, ok := strings.CutPrefix(l.name, root+"/volumes/")
				if !ok || l.kind != linkBind {
					continue
				}

				name, _, _ := strings.Cut(rest, "/")
				m.links = append(m.links, link{kind: linkVolume, name: name, node: l.node})
				m.remarks.Add(fleet.Refusal, m.Name, "binds %s, which is among Docker's volumes: mount the volume %s "+
					"by its name, or move the folder", l.name, name)
			}
		}
	}
}
