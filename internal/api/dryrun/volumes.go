package dryrun

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// volumeSummary is what a plan compares of a volume's record.
type volumeSummary struct {
	Home string
	cluster.VolumeSettings
}

// diffVolumes returns the changes to volumes' records, and the work on their data that would begin or end.
func (c comparison) diffVolumes() ([]shoalapi.DryRunChange, error) {
	out, err := diffRecords(c, kindVolume, func(v *cluster.Volume) (string, any) {
		return v.Name, volumeSummary{homes.Hostname(c.before, v.Home), v.Settings}
	})
	for i, change := range out {
		if v, ok := store.Get[*cluster.Volume](c.before, change.ID); ok && change.Action == "remove" {
			out[i].Notes = []string{fmt.Sprintf("Tasks would start without its data. %s keeps the files.",
				homes.Hostname(c.before, v.Home))}
		}
	}

	for v := range store.List[*cluster.Volume](c.after) {
		if work := c.describeWork(v); work.Action != "" {
			work.Kind, work.ID, work.Name = kindVolume, v.ID, v.Name
			out = append(out, work)
		}
	}

	return out, err
}

// describeWork returns a change without an action if nothing would be done to the volume's data.
func (c comparison) describeWork(v *cluster.Volume) (work shoalapi.DryRunChange) {
	old, existed := store.Get[*cluster.Volume](c.before, v.ID)
	if !existed {
		old = &cluster.Volume{}
	}

	home := homes.Hostname(c.before, v.Home)
	switch {
	case v.Moving != nil && (old.Moving == nil || old.Moving.ID != v.Moving.ID):
		work = describeMove(v.Moving, existed)
		if v.Moving.To != v.Home {
			to := homes.Hostname(c.after, v.Moving.To)
			work.Fields = append(work.Fields, shoalapi.DryRunField{Path: "Home", From: home, To: to})
		}
	case v.Moving == nil && old.Moving != nil:
		work.Action = "cancel"
		work.Notes = []string{fmt.Sprintf("Its move to %s would end, and the data stay on %s.",
			homes.Hostname(c.before, old.Moving.To), home)}
	case v.BackupRequests.Count != old.BackupRequests.Count:
		work.Action = "back up"
		work.Notes = []string{
			fmt.Sprintf("%s would save it to the backup repository %s.", home, v.Settings.Backup.Place),
			"Not checked: whether the node reaches the repository, and whether the command of --before works.",
		}
	case existed && homes.MustMove(c.after, v) && !homes.MustMove(c.before, v) && !staysBehind(c.after, v):
		work.Action = "move" // the planner chooses the new home later
		work.Fields = []shoalapi.DryRunField{{Path: "Home", From: home, To: describeTargets(c.after, v)}}
	}

	return work
}

func describeMove(m *cluster.VolumeMove, hasData bool) (work shoalapi.DryRunChange) {
	switch m.Source {
	case cluster.SourceCopy:
		work.Action = "recover"
		work.Notes = []string{"Writes since the volume replica was last refreshed would be missing."}

	case cluster.SourceBackup:
		work.Action = "restore"
		work.Fields = []shoalapi.DryRunField{
			{Path: "Backup", To: fmt.Sprintf("%.8s in %s", m.Backup.ID, m.Backup.Place)},
		}
		if hasData {
			work.Notes = []string{"Its tasks would restart with the backup's data."}
		}
		work.Notes = append(work.Notes, "Not checked: whether the backup is intact, and the node has room for it.")

	case cluster.SourceAside:
		work.Action = "restore"
		work.Notes = []string{
			"Its tasks would restart with the data that was set aside.",
			"Not checked: whether the node has room for another copy.",
		}

	case cluster.SourceCheckpoint:
		work.Action = "restore"
		work.Notes = []string{
			"Its tasks would restart with the checkpoint's data.",
			"Not checked: whether the node has room for another copy.",
		}

	case cluster.SourceTarget:
		work.Action = "restore"
		work.Notes = []string{"Its tasks would restart with that node's files. Their present data would be set aside."}

	case cluster.SourceEmpty:
		work.Action = "empty"
		work.Notes = []string{"Its tasks would restart with an empty volume."}

	default:
		work.Action = "move"
		work.Notes = []string{
			"Its tasks would stop while the last changes are copied.",
			"Not checked: whether the node has room for the data.",
		}
	}
	return work
}

// describeTargets names the nodes that a volume could move to.
func describeTargets(snap *store.Snapshot, v *cluster.Volume) string {
	g := homes.Load(snap).GroupOf(v)
	if err := cmp.Or(g.CheckSource(), g.CheckUnanchored()); err != nil {
		return "(none: " + err.Error() + ")"
	}

	var names []string
	for n := range store.List[*cluster.Node](snap) {
		if g.CheckTarget(n) == nil {
			names = append(names, n.Description.Hostname)
		}
	}

	slices.Sort(names)
	return cmp.Or(strings.Join(names, " or "), "(no node can take it)")
}

// describeStay tells of a service in the reading "compose" that would begin to wait for its data. Others get a warning.
func describeStay(before, after *store.Snapshot, id string) (notes []string) {
	s, exists := store.Get[*cluster.Service](after, id)
	if !exists || !cluster.IsComposeMode(s.Spec.Labels) || s.Spec.Labels[cluster.LabelData] != "" {
		return nil
	}

	old, existed := store.Get[*cluster.Service](before, id)
	getsHostFolder := hasAnchor(s) && (!existed || !hasAnchor(old))
	stopsMoving := existed && !homes.HasVolumes(&old.Spec.TaskTemplate) // of a new service with a volume, that is usual
	follows := homes.Follows(after, homes.NextTask(s, 1)) && homes.DescribeFailover(after, s) == ""
	if follows && (getsHostFolder || stopsMoving) {
		notes = append(notes, homes.DescribeStay(after, s))
	}

	name := s.Spec.Labels[cluster.LabelTogether]
	if name != "" && s.Spec.Name != s.Spec.Labels[cluster.LabelStack]+"_"+name &&
		(!existed || old.Spec.Labels[cluster.LabelTogether] != name) {
		notes = append(notes, "runs on one node with "+name+", and moves with it")
	}
	return notes
}

// describeFailover tells what a service would lose in a failover, if that is new.
func describeFailover(before, after *store.Snapshot, id string) []string {
	s, exists := store.Get[*cluster.Service](after, id)
	if !exists || !homes.HasVolumes(&s.Spec.TaskTemplate) {
		return nil
	}

	note := homes.DescribeFailover(after, s)
	old, existed := store.Get[*cluster.Service](before, id)
	if note == "" || (existed && homes.DescribeFailover(before, old) == note) {
		return nil
	}
	return []string{note}
}

// describeSharing tells what would change about which tasks see a service's files. On a single node they all do.
func describeSharing(before, after *store.Snapshot, id string) []string {
	s, exists := store.Get[*cluster.Service](after, id)
	if !exists || !homes.HasVolumes(&s.Spec.TaskTemplate) || after.Count(cluster.KindNode) < 2 {
		return nil
	}

	notes := homes.Load(after).DescribeSharing(s)
	old, existed := store.Get[*cluster.Service](before, id)
	if !existed || len(notes) == 0 {
		return notes
	}

	known := homes.Load(before).DescribeSharing(old)
	return slices.DeleteFunc(notes, func(note string) bool { return slices.Contains(known, note) })
}

func hasAnchor(s *cluster.Service) bool {
	return slices.ContainsFunc(homes.Names(homes.NextTask(s, 1)), cluster.IsAnchor)
}

func summarizePlace(p *cluster.BackupPlace) (name string, summary any) {
	return p.Spec.Name, struct {
		cluster.BackupPlaceSpec
		cluster.BackupCover
	}{p.Spec, p.Cover}
}
