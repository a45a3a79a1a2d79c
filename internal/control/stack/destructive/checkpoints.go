package destructive

import (
	"fmt"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
)

// findDeletedCheckpoints finds the volumes whose checkpoints a change deletes.
func findDeletedCheckpoints(before, after *inventory) (found []Change) {
	for _, volume := range before.Checkpointed {
		if after.deletesCheckpoints(volume) && !before.deletesCheckpoints(volume) {
			found = append(found, Change{
				Code:   check.DeletedCheckpoints,
				Kind:   shoalapi.AllowData,
				Text:   fmt.Sprintf("%s=0 deletes the checkpoints of volume %s", cluster.LabelCheckpoint, volume),
				Advice: "remove the label instead, and they stay until they expire",
			})
		}
	}
	return found
}

func (v *inventory) deletesCheckpoints(volume string) bool {
	label := ""
	for _, s := range v.services {
		for _, d := range s.data {
			if d.volume == volume {
				label = max(label, d.checkpointLabel) // as the volume planner decides
			}
		}
	}
	return cluster.DeletesCheckpoints(label)
}
