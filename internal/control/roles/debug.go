package roles

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// CheckDebugImage returns a PermissionDenied error unless p may run the image beside the task.
func (p Person) CheckDebugImage(snap *store.Snapshot, t *cluster.Task, image string) error {
	if p.May(Administer, "") {
		return nil
	}
	if err := (fence{snap: snap, stack: t.Labels[cluster.LabelStack]}).checkImage(image); err != nil {
		return denied("debugging task %s needs an admin: %s", t.Name(), err)
	}
	return nil
}
