package upload

import (
	"context"
	"fmt"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/cluster"
)

// beginsEmpty reports whether a folder is the top of its volume, and has not brought any files there.
func (p *planner) beginsEmpty(f *Folder) bool {
	return f.Subpath == "." && !f.hasFiles() && p.findDelivery("", f).Source == ""
}

// imitateFolder makes the volume for an empty or missing folder start as a bind of that folder would: without the
// image's files, and with the folder's mode and owner.
func (p *planner) imitateFolder(ctx context.Context, c *Choice, f *Folder) error {
	options := c.Mount.VolumeOptions

	// On the client the folder is the user's own, which is why the service has that user.
	if uid, gid := ownerOf(p.Specs[c.Bind.Service].TaskTemplate.ContainerSpec.User); uid != 0 && !c.Bind.ReadOnly {
		options.Labels[cluster.LabelOwner] = fmt.Sprintf("%d:%d", uid, gid)
	}

	// The data is on a node by now. A clone without the folder, or with its own data there, must not restart the service.
	deployed := p.findMount(c.Bind.Service, c.Bind.Target)
	if deployed.Source == f.Volume && deployed.VolumeOptions != nil {
		options.NoCopy = deployed.VolumeOptions.NoCopy
		for _, key := range []string{cluster.LabelMode, cluster.LabelOwner} {
			if labels := deployed.VolumeOptions.Labels; labels[cluster.LabelMode] != "" && labels[key] != "" {
				options.Labels[key] = labels[key]
			}
		}
	}

	setting := p.Permissions.findSetting(c.Bind.Source)
	mode, owner := setting.Mode, setting.Owner
	if f.kind == emptyFolder {
		l := &listing{
			Copy: p.describeCopy(c.Bind.Source, f.kind, nil),
			tree: &source.Tree{Root: c.Bind.Path},
		}
		if err := l.applyPermissions(ctx); err != nil {
			return err
		}

		describePermissions(c, l)
		if l.topMode != defaultFolderMode {
			mode = &l.topMode
		}
		if kept, ok := l.owners[l.nameInImage(".")]; ok {
			owner = &kept
		}
	}

	if owner != nil {
		options.Labels[cluster.LabelOwner] = fmt.Sprintf("%d:%d", owner.UID, owner.GID)
	}

	// Older nodes ignore the owner of a volume with NoCopy. The mode's label keeps the task off them.
	switch {
	case mode != nil:
		options.Labels[cluster.LabelMode] = formatMode(*mode)
	case owner != nil && options.Labels[cluster.LabelMode] == "":
		options.Labels[cluster.LabelMode] = formatMode(defaultFolderMode)
	}
	return nil
}
