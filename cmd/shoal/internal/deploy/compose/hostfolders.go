package compose

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// hostFolder is a bind mount of a node's path that may hold data.
type hostFolder struct {
	service, path string
	isWritten     bool
}

// noteHostBind has the nodes create an absolute source where Compose would, and adds it to a.hostFolders.
func (a *adapter) noteHostBind(name string, entry any, at []string) {
	if !a.Behavior.CreatesHostFolders {
		return
	}

	v := parseMount(entry)
	source := path.Clean(v.Source)
	if rest, isInHome := strings.CutPrefix(v.Source, "~"); isInHome && a.Env["HOME"] != "" {
		source = path.Clean(a.Env["HOME"] + rest)
		a.warn(fmt.Sprintf("services.%s.volumes: %s means %s on the node, and another folder when another user deploys: "+
			"write the full path", name, v.Source, source), at...)
	}

	// A folder in the place of a socket or of the time zone would harm the node.
	_, isShort := entry.(string)
	creates := mappingAt(mappingOf(entry), "bind")["create_host_path"]
	if (isShort || creates == true) && !strings.HasSuffix(source, ".sock") && source != "/etc/localtime" {
		a.add(name, func(t *swarm.TaskSpec) { createSource(t.ContainerSpec.Mounts, v.Target) })
	}

	if creates != false && !cluster.IsSystemPath(source) && !a.isGlobal(name) {
		a.hostFolders = append(a.hostFolders, hostFolder{name, source, !v.ReadOnly})
	}
}

func createSource(mounts []mount.Mount, target string) {
	for i, m := range mounts {
		if m.Type == mount.TypeBind && path.Clean(m.Target) == path.Clean(target) {
			mounts[i].BindOptions = cmp.Or(m.BindOptions, &mount.BindOptions{})
			mounts[i].BindOptions.CreateMountpoint = true
		}
	}
}

// addAnchors keeps a service on the node with the folders that it or another writes to; see [cluster.AnchorName].
func (s *Stack) addAnchors(name string, spec *swarm.ServiceSpec) {
	var anchors []string
	for _, written := range s.adapter.hostFolders {
		overlaps := func(own hostFolder) bool {
			return own.service == name &&
				(strings.HasPrefix(own.path+"/", written.path+"/") || strings.HasPrefix(written.path, own.path+"/"))
		}
		if written.isWritten && slices.ContainsFunc(s.adapter.hostFolders, overlaps) {
			anchors = append(anchors, cluster.AnchorName(s.Name, written.path))
		}
	}

	if len(anchors) == 0 || spec.Labels[cluster.LabelData] == cluster.DataAny ||
		!s.Corrects(name, "stay on the node that has the bound folders, not start with empty ones elsewhere") {
		return
	}

	c := spec.TaskTemplate.ContainerSpec
	for _, anchor := range slices.Compact(slices.Sorted(slices.Values(anchors))) {
		c.Mounts = append(c.Mounts, mount.Mount{
			Type:          mount.TypeVolume,
			Source:        anchor,
			Target:        "/.shoal/" + anchor,
			ReadOnly:      true,
			VolumeOptions: &mount.VolumeOptions{Labels: map[string]string{cluster.LabelStack: s.Name}},
		})
	}
}
