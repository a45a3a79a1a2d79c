package store

import (
	"cmp"
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// maxStoppedOn bounds [cluster.Service.StoppedOn]. A larger service has other nodes to go to.
const maxStoppedOn = 100

// NoteStop sets [cluster.Service.StoppedOn] on the copy of a service whose tasks are about to be deleted.
func (s *Snapshot) NoteStop(svc *cluster.Service) {
	var places []cluster.SlotNode
	for t := range s.TasksByService(svc.ID) {
		if t.WantsToRun() && t.OccupiesNode() {
			places = append(places, cluster.SlotNode{Slot: t.Slot, Node: t.NodeID})
		}
	}
	if len(places) == 0 {
		return
	}

	slices.SortFunc(places, func(a, b cluster.SlotNode) int {
		return cmp.Or(cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.Node, b.Node))
	})
	svc.StoppedOn = places[:min(len(places), maxStoppedOn)]
}
