package compose

import (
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
	// isVolume means that it is written as a volume with the option `o: bind`.
	isVolume bool
}

// overlaps reports whether one folder is the other, or contains it.
func (f hostFolder) overlaps(other hostFolder) bool {
	return strings.HasPrefix(f.path+"/", other.path+"/") || strings.HasPrefix(other.path, f.path+"/")
}

// noteHostBind has the nodes create an absolute source where Compose would, and adds it to a.hostFolders.
func (a *adapter) noteHostBind(name string, entry any, at []string) {
	if !a.IsComposeMode {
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
		a.extrasOf(name).createsSource[path.Clean(v.Target)] = true
	}

	if creates != false && !cluster.IsSystemPath(source) && !a.isGlobal(name) {
		a.hostFolders = append(a.hostFolders, hostFolder{service: name, path: source, isWritten: !v.ReadOnly})
	}
}

// addAnchors keeps a service on the node with the folders that it or another writes to; see [cluster.AnchorName].
func (s *Stack) addAnchors(name string, spec *swarm.ServiceSpec) {
	if spec.Labels[cluster.LabelData] == cluster.DataAny {
		return
	}

	a := s.adapter
	var anchors, unanchored []string
	for _, written := range a.hostFolders {
		anchor := cluster.AnchorName(s.Name, written.path)
		for _, own := range a.hostFolders {
			switch {
			case !written.isWritten || own.service != name || !own.overlaps(written):
			case (own.isVolume || written.isVolume) && s.runsWithoutAnchor(own, anchor):
				unanchored = append(unanchored, written.path)
			default:
				anchors = append(anchors, anchor)
			}
		}
	}

	if len(anchors) == 0 && len(unanchored) > 0 { // any anchor keeps the service on its node
		a.warnOfUnanchoredFolder(name, spec, unanchored[0])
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
