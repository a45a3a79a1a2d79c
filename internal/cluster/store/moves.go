package store

import (
	"iter"

	"shoal.dev/shoal/internal/cluster"
)

const byMoving = "moving"

// MovingVolumes returns the volumes that are being moved, recovered or restored.
func (s *Snapshot) MovingVolumes() iter.Seq[*cluster.Volume] {
	return listByIndex[*cluster.Volume](s, byMoving, byMoving)
}

func movingMark(o cluster.Object) string {
	if o.(*cluster.Volume).Moving != nil {
		return byMoving
	}
	return ""
}
