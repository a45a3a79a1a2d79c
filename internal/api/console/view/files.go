package view

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/volume/homes"
)

// VolumeFiles locates the files of one version of a volume. Its fields are the parameters of shoalapi.PathFolderList.
type VolumeFiles struct {
	NodeID, VolumeOnNode, Checkpoint string
	IsBare                           bool
	// Listing has all but the files.
	Listing wire.FileListing
}

// FindVolumeFiles returns where a [wire.VolumeVersion] is, if the person is an operator of the volume's stack.
func (r Reader) FindVolumeFiles(id, version string) (found VolumeFiles, _ error) {
	v, err := r.FindVolume(id)
	if err != nil {
		return found, err
	}

	_, stack := v.Subject()
	if err := r.Person.Check(roles.Deploy, stack); err != nil {
		return found, err
	}

	listing := wire.FileListing{Volume: v.Name, Stack: stack}
	add := func(described wire.VolumeVersion, files VolumeFiles) {
		described.Node = homes.Hostname(r.Records, files.NodeID)
		listing.Versions = append(listing.Versions, described)
		if described.ID == version {
			found = files
		}
	}

	add(wire.VolumeVersion{}, VolumeFiles{NodeID: v.Home, VolumeOnNode: v.Name})
	for _, c := range slices.Backward(v.Checkpoints) {
		if report := v.CheckpointReport(c.ID); c.IsTaken && c.BeforeStartOf == "" && report.IsComplete() {
			add(wire.VolumeVersion{ID: c.ID, At: report.At, Before: c.Before},
				VolumeFiles{NodeID: c.Node, VolumeOnNode: v.Name, Checkpoint: v.ID + "/" + c.ID})
		}
	}
	for _, former := range slices.Backward(v.Former) {
		for _, aside := range v.Reports[former.Node].Aside {
			if aside.Epoch == former.Epoch {
				add(wire.VolumeVersion{ID: aside.Name}, VolumeFiles{NodeID: former.Node, VolumeOnNode: aside.Name})
			}
		}
	}
	if found.NodeID == "" {
		return found, notFound(fmt.Sprintf("checkpoint or set-aside data of volume %s", v.Name), version)
	}

	record, exists := store.Get[*cluster.Stack](r.Records, stack)
	isFolder := exists && slices.ContainsFunc(record.Project.Folders, func(f cluster.Folder) bool {
		return f.Volume == v.Name
	})
	found.IsBare, found.Listing = !isFolder, listing
	return found, nil
}
