package homes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// List describes the volumes that hold data, sorted by name and home.
func List(snap *store.Snapshot, now time.Time) []cluster.VolumeStatus {
	all := []cluster.VolumeStatus{}
	load := sync.OnceValue(func() *Map { return Load(snap) })
	for v := range store.List[*cluster.Volume](snap) {
		if !HoldsData(v) {
			continue
		}

		s := describe(snap, v, now)
		if s.Lost && len(s.Copies) > 0 {
			judgeCopies(load().GroupOf(v), s.Copies, now)
		}
		all = append(all, s)
	}

	slices.SortStableFunc(all, func(a, b cluster.VolumeStatus) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Home, b.Home))
	})
	return all
}

// Ref returns the shortest text that identifies the volume in a command.
func Ref(snap *store.Snapshot, v *cluster.Volume) string {
	ref, home := v.Name, Hostname(snap, v.Home)
	for other := range snap.VolumesByName(v.Name) {
		switch {
		case other.Home == v.Home:
		case Hostname(snap, other.Home) == home: // a machine that has joined again
			return v.ID
		case ref == v.Name:
			ref = home + ":" + v.Name
		}
	}
	return ref
}

func describe(snap *store.Snapshot, v *cluster.Volume, now time.Time) cluster.VolumeStatus {
	s := cluster.VolumeStatus{
		ID:       v.ID,
		Name:     v.Name,
		Ref:      Ref(snap, v),
		Home:     Hostname(snap, v.Home),
		HomeID:   v.Home,
		Epoch:    v.Epoch,
		Size:     v.HomeReport().Size,
		Settings: v.Settings,
		Lost:     IsLost(snap, v),
		MayWrite: !IsUpFor(snap, v.Home, v.ID) && !v.IsLeased(),
		UsedBy:   []string{},
		Copies:   []cluster.CopyStatus{},
		Aside:    describeAside(snap, v),
		Moving:   describeMove(snap, v, v.Moving),
		LastMove: describeMove(snap, v, v.LastMove),
		Problems: Problems(snap, v, now),
		Backup:   v.BackupState(),
	}
	for _, t := range Needs(snap, v) {
		s.UsedBy = append(s.UsedBy, fmt.Sprintf("%s.%d", t.ServiceName, t.Slot))
	}
	slices.Sort(s.UsedBy)

	for _, t := range Uses(snap, v) {
		s.Services = append(s.Services, t.ServiceName)
	}
	s.Services = slices.Compact(slices.Sorted(slices.Values(s.Services)))

	for _, c := range listCopies(v, s.Lost) {
		if slices.Contains(CopyNodes(v), findSuccessor(snap, c.Node)) {
			continue // it is listed under its machine's new ID
		}

		s.Size = cmp.Or(s.Size, v.Reports[c.Node].Size)
		s.Copies = append(s.Copies, cluster.CopyStatus{
			Node:   Hostname(snap, c.Node),
			NodeID: c.Node,
			Down:   !IsUp(snap, c.Node),
			At:     c.At,
		})
	}

	return s
}

// judgeCopies notes what stands in the way of a recovery from each copy, so that a client knows before it asks.
func judgeCopies(g *Group, copies []cluster.CopyStatus, now time.Time) {
	for i, c := range copies {
		if n, member := store.Get[*cluster.Node](g.homes.snap, c.NodeID); member {
			r := g.PlanRecovery(n, now)
			copies[i].Refusal, copies[i].Mismatch = r.Refusal, r.Mismatch
		}
	}
}

func describeMove(snap *store.Snapshot, v *cluster.Volume, m *cluster.VolumeMove) *cluster.MoveStatus {
	if m == nil {
		return nil
	}

	s := &cluster.MoveStatus{VolumeMove: *m, Node: Hostname(snap, m.To)}
	if r := v.Reports[m.To]; r.Move == m.ID {
		s.Pause = r.Pause
	}
	return s
}

func describeAside(snap *store.Snapshot, v *cluster.Volume) []cluster.AsideStatus {
	all := []cluster.AsideStatus{}
	for _, f := range v.Former {
		for _, a := range v.Reports[f.Node].Aside {
			if a.Epoch == f.Epoch {
				all = append(all, cluster.AsideStatus{AsideData: a, Node: Hostname(snap, f.Node), Diverged: f.Lost})
			}
		}
	}
	return all
}

// Problems returns what needs a person's attention, for listings, `doctor` and alerts.
func Problems(snap *store.Snapshot, v *cluster.Volume, now time.Time) []cluster.VolumeProblem {
	problems := []cluster.VolumeProblem{}
	add := func(kind, text string) {
		if text != "" {
			problems = append(problems, cluster.VolumeProblem{Kind: kind, Text: "volume " + v.Name + " " + text})
		}
	}

	switch {
	case !HoldsData(v):
	case laterHome(v) != "":
		add(cluster.VolumeLost, describeLaterHome(snap, v))
	case !IsLost(snap, v):
		add(cluster.VolumeStuck, describeStuck(snap, v))
		add(cluster.VolumeUncopied, cmp.Or(
			describeLackOfCopies(snap, v, now), describeFutileCopies(snap, v), describeFutileLease(snap, v)))
		add(cluster.VolumeUnsaved, describeLackOfBackups(snap, v, now))
	case v.Moving == nil && (len(Needs(snap, v)) > 0 || isAwaited(snap, v)):
		add(cluster.VolumeLost, DescribeLoss(snap, v))
	}

	for _, a := range describeAside(snap, v) {
		if a.Diverged {
			add(cluster.VolumeDiverged, fmt.Sprintf(
				"may lack writes that %[1]s kept as %[2]s. Save what you need, then: "+
					"shoal --node %[1]s volume rm %[2]s",
				a.Node, a.Name))
		}
	}

	return problems
}

// describeStuck returns why the volume is still on a home that it has to leave, or "".
func describeStuck(snap *store.Snapshot, v *cluster.Volume) string {
	reason := v.Stuck
	if v.LastMove != nil && MustMove(snap, v) {
		reason = cmp.Or(reason, v.LastMove.Err)
	}

	if reason == "" {
		return ""
	}
	return fmt.Sprintf("cannot leave %s: %s", Hostname(snap, v.Home), reason)
}

// MustMove reports whether a drain or a constraint rules out the home for a slot that needs the volume.
func MustMove(snap *store.Snapshot, v *cluster.Volume) bool {
	return HoldsData(v) && slices.ContainsFunc(Uses(snap, v), func(t *cluster.Task) bool {
		svc, _ := store.Get[*cluster.Service](snap, t.ServiceID)
		return mustLeave(snap, svc, v.Home) && isSlotNeeded(snap, t)
	})
}

// describeLackOfCopies returns why the volume has fewer fresh copies than it should, or "".
func describeLackOfCopies(snap *store.Snapshot, v *cluster.Volume, now time.Time) string {
	if len(v.CopyOn) < v.Settings.Copies {
		return fmt.Sprintf("has %d of %d replicas: no other node can keep one", len(v.CopyOn), v.Settings.Copies)
	}

	for _, id := range v.CopyOn {
		switch r := v.Reports[id]; {
		case r.CopyErr != "":
			return fmt.Sprintf("cannot be copied to %s: %s", Hostname(snap, id), r.CopyErr)
		case r.CopyEpoch != 0 && isLate(v, r.CopiedAt, now):
			return fmt.Sprintf("was last copied to %s at %s", Hostname(snap, id), r.CopiedAt.UTC().Format(time.RFC3339))
		}
	}

	if v.Settings.Copies > 0 && v.Settings.Backup.Place == "" { // otherwise it is a problem of the backups
		return describeStraying(snap, v)
	}
	return ""
}

// Unfollowed returns the volumes that the service's tasks would find empty on another node, unless a label asks for
// that.
func Unfollowed(snap *store.Snapshot, svc *cluster.Service) []string {
	sw := snap.Swarm()
	if sw == nil || svc.Spec.Mode.Global != nil || svc.Spec.Mode.GlobalJob != nil {
		return nil
	}
	if svc.DataPolicy(sw) != "" || !HasVolumes(&svc.Spec.TaskTemplate) {
		return nil
	}

	suitable := 0
	for n := range store.List[*cluster.Node](snap) {
		if Suits(n, svc) {
			suitable++
		}
	}

	if suitable < 2 {
		return nil
	}
	return Names(NextTask(svc, 1))
}

// Explain describes the service's data in sentences.
func Explain(snap *store.Snapshot, svc *cluster.Service) []string {
	if names := Unfollowed(snap, svc); len(names) > 0 {
		return []string{fmt.Sprintf("on another node, %s would start empty. To prevent that: "+
			"shoal service update --data follow %s", strings.Join(names, ", "), svc.Spec.Name)}
	}
	if !svc.FollowsData(snap.Swarm()) {
		return nil
	}

	var lines []string
	names := Names(NextTask(svc, 1))
	for v := range store.List[*cluster.Volume](snap) {
		where := fmt.Sprintf("%s on %s", v.Name, Hostname(snap, v.Home))
		switch {
		case !HoldsData(v), !MountsVolume(svc, v) && !slices.Contains(names, v.Name):
		case slices.ContainsFunc(Needs(snap, v), func(t *cluster.Task) bool { return t.ServiceID == svc.ID }):
			if v.Moving != nil {
				where += fmt.Sprintf(", moving to %s (%s)", Hostname(snap, v.Moving.To), v.Moving.Step)
			}
			if stuck := describeStuck(snap, v); stuck != "" {
				where += ", " + stuck
			}
			lines = append(lines, where)
		default:
			lines = append(lines, where+" holds other data, which no task of this service uses")
		}
	}

	slices.Sort(lines)
	return lines
}
