package stack

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/stack/datasafety"
)

// askForStartCopies writes start copies into the records of their volumes, beside the checkpoint of the stage.
func (d draft) askForStartCopies(stage *cluster.CheckpointStage, copies []datasafety.StartCopy) {
	for _, c := range copies {
		for _, volume := range c.Volumes {
			d.editVolume(volume.ID, func(v *cluster.Volume) {
				i := slices.IndexFunc(v.Checkpoints, func(base cluster.Checkpoint) bool { return base.ID == stage.ID })
				if i < 0 {
					return
				}

				v.Checkpoints = append(v.Checkpoints, cluster.Checkpoint{
					ID:            c.ID,
					Stack:         v.Checkpoints[i].Stack,
					Node:          v.Home,
					IsDefault:     v.Checkpoints[i].IsDefault,
					BeforeStartOf: c.Service,
					AskedAt:       d.m.Store.Now(),
				})
			})
		}
	}
}

// restoreStartCopy begins the move that gives the volumes of a stopped service their start copy.
func (d draft) restoreStartCopy(c datasafety.StartCopy) {
	for _, volume := range c.Volumes {
		d.editVolume(volume.ID, func(v *cluster.Volume) {
			v.Stuck = ""
			v.Moving = &cluster.VolumeMove{
				ID:         c.ID,
				To:         v.Home,
				Source:     cluster.SourceCheckpoint,
				Step:       cluster.StepCopying,
				Checkpoint: c.ID,
				Since:      d.m.Store.Now(),
				Requested:  true,
			}
		})
	}
}
