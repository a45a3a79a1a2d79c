package homes

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// A copy is overdue after overdueIntervals of its interval, plus overdueSlack for passes that take their time.
const (
	overdueIntervals = 3
	overdueSlack     = 10 * time.Minute
)

// lateSlack is the time that the passes of a copy may take before it counts as late.
const lateSlack = 45 * time.Second

// Copy describes a volume's data on a node other than its home. Epoch and At are zero while it is incomplete.
type Copy struct {
	Node  string
	Epoch uint64
	At    time.Time
}

// listCopies returns the copies that nodes should keep, the newest first. With handedOver, it adds the data that
// planned moves have left behind.
func listCopies(v *cluster.Volume, handedOver bool) []Copy {
	var all []Copy
	for _, id := range v.CopyOn {
		all = append(all, Copy{id, v.Reports[id].CopyEpoch, v.Reports[id].CopiedAt})
	}

	for _, f := range v.Former {
		listed := f.Node == v.Home || slices.Contains(v.CopyOn, f.Node)
		present := KeepsOldData(v, f) || v.Reports[f.Node].CopyEpoch != 0 // a recovery turns it into a copy
		if handedOver && f.HandedOver && !listed && present {
			all = append(all, Copy{f.Node, f.Epoch, f.StoppedAt})
		}
	}

	slices.SortStableFunc(all, func(a, b Copy) int { return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), b.At.Compare(a.At)) })
	return all
}

// KeepsOldData reports whether a former home has the data of that epoch, or has yet to say.
func KeepsOldData(v *cluster.Volume, f cluster.FormerHome) bool {
	r := v.Reports[f.Node]
	kept := slices.ContainsFunc(r.Aside, func(a cluster.AsideData) bool { return a.Epoch == f.Epoch })
	return kept || r.Epoch <= f.Epoch
}

// CopyNodes returns the nodes that keep a complete copy of the volume, the newest first.
func CopyNodes(v *cluster.Volume) (nodes []string) {
	for _, c := range listCopies(v, false) {
		if c.Epoch != 0 {
			nodes = append(nodes, c.Node)
		}
	}
	return nodes
}

// Recoverable returns the data from which the volume could be recovered, the newest first.
func Recoverable(v *cluster.Volume) []Copy {
	return slices.DeleteFunc(listCopies(v, true), func(c Copy) bool { return c.Epoch == 0 })
}

// RecoverableOn returns the node's element of [Recoverable].
func RecoverableOn(v *cluster.Volume, nodeID string) (Copy, bool) {
	for _, c := range Recoverable(v) {
		if c.Node == nodeID {
			return c, true
		}
	}
	return Copy{}, false
}

// runPerPause keeps the pauses for copies below 1 % of the time, where no user has chosen the interval.
const runPerPause = 100

// ChooseCopyInterval returns the time until a volume's next copy, if its last copies have paused the containers for
// that long. An automatic failover loses the writes since the last copy, so it shortens the default interval.
func ChooseCopyInterval(s cluster.VolumeSettings, pause time.Duration) time.Duration {
	if s.Every > 0 || s.RecoverAfter == 0 {
		return s.CopyInterval()
	}
	return min(max(s.RecoverAfter, runPerPause*pause), s.CopyInterval())
}

// isLate reports whether a copy made at copiedAt has missed a whole interval.
func isLate(v *cluster.Volume, copiedAt, now time.Time) bool {
	return now.Sub(copiedAt) > 2*v.Settings.CopyInterval()+lateSlack
}

// IsOverdue reports whether a copy made at copiedAt is too old to take over without a user.
func IsOverdue(v *cluster.Volume, copiedAt, now time.Time) bool {
	return now.Sub(copiedAt) > overdueIntervals*v.Settings.CopyInterval()+overdueSlack
}

// CheckMoment returns an error unless the node has copies of all the volumes, and they show one moment. A database and
// its log are damaged otherwise.
func (g *Group) CheckMoment(nodeID string) error {
	first, _ := RecoverableOn(g.Volumes[0], nodeID)
	for _, v := range g.Volumes {
		c, ok := RecoverableOn(v, nodeID)
		if !ok {
			return fmt.Errorf("its tasks also use %s, of which that node has no replica", v.Name)
		}
		if gap := c.At.Sub(first.At).Abs(); gap > 0 {
			return fmt.Errorf("its tasks also use %s, and the two were copied %s apart",
				v.Name, gap.Round(time.Millisecond))
		}
	}

	return nil
}
