package restorepoint

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
)

// The origins of the revisions that restore a point. Only version 0.6.0 writes originOfUndo.
const (
	originOfLocalPoint = "rollback to %d with data"
	originOfBackups    = "restore of revision %d"
	originOfUndo       = "undo of a restore, back to %d"
)

// Point is what a stack ran and its volumes at a time when they belonged together.
type Point struct {
	// ID is the same whenever the same point is found. Name is that of its entry in the timeline.
	ID, Name string
	// Origin is the [cluster.Outcome.Origin] of the restore.
	Origin string
	Number int
	At     time.Time
	// Before is the number of the first revision that the data has not seen.
	Before int
	// Revision has the specs that ran. deployed has the revision's own, and State the differences.
	Revision cluster.Revision
	deployed rollout.Specs
	State    cluster.StackState
	// KeptCode is the [cluster.Outcome.KeptCode] of the restore.
	KeptCode map[string]string
	// DataMark is the last migration that the revision's code needs.
	DataMark cluster.DataMark
	// LastSpecs has the last known specs of the services, whose restrictions count if the services are gone.
	LastSpecs map[string]*swarm.ServiceSpec
	// Backups is set for a point in the backup repositories. Its saved states have what the specs refer to.
	Backups *BackupSearch

	volumes []pointVolume
	// notes are sentences for the plan.
	notes []string
}

// pointVolume is a volume's data in a [Point]: a backup, a checkpoint, data that was set aside, or no files.
type pointVolume struct {
	// id is that of the volume's record. If it is unknown, node has a record of that name or gets one, with users. An
	// empty node means the volume's primary node.
	name, id, node string
	users          []cluster.VolumeUser

	backup     cluster.BackupRef
	checkpoint string
	aside      setAsideVolume
	at         time.Time
	size       int64
	// holdsDump means that a backup hook writes a dump of another volume into this one.
	holdsDump bool
}

func (v pointVolume) source() cluster.MoveSource {
	switch {
	case v.checkpoint != "":
		return cluster.SourceCheckpoint
	case v.backup.ID != "":
		return cluster.SourceBackup
	case v.aside.record != nil:
		return cluster.SourceAside
	}
	return cluster.SourceEmpty
}

// newLocalPoint returns a restore point without volumes, for data on the nodes that ran with a revision and a state.
// state is nil if it is unknown.
func newLocalPoint(snap *store.Snapshot, revisionID string, state *cluster.StackState) (*Point, error) {
	config, exists := store.Get[*cluster.Config](snap, revisionID)
	if !exists {
		return nil, apierr.Refusal("the stack has no revision to run with that data: deploy it first")
	}

	revision, err := cluster.ParseRevision(&config.Spec)
	if err != nil {
		return nil, apierr.Invalid("%s", err)
	}

	p := &Point{
		Number:   cluster.RevisionNumber(&config.Spec),
		Revision: revision,
		DataMark: *rollout.MarkOfRevision(snap, config),
	}
	p.Origin = fmt.Sprintf(originOfLocalPoint, p.Number)
	if state != nil {
		p.adoptState(*state)
	} else {
		p.notes = append(p.notes, "This restore point has no record of changes by hand or rotated secrets, "+
			"so the services get the revision's own settings.")
	}
	return p, nil
}

// adoptState gives the point's revision the specs that ran, and names the differences in the plan.
func (p *Point) adoptState(state cluster.StackState) {
	p.State, p.deployed = state, p.Revision.Services
	p.Revision.Services = maps.Clone(p.deployed)
	maps.Copy(p.Revision.Services, state.Services)

	var differences []string
	for _, name := range slices.Sorted(maps.Keys(state.Services)) {
		known := drift.Service{Live: new(state.Services[name])}
		if own, isPart := p.deployed[name]; isPart {
			known.Deployed = &own
		}
		if what := describeChanges(drift.Find(known)); what != "" { // a rotation is none
			differences = append(differences, name+" ("+what+")")
		}
	}
	for _, name := range state.Removed {
		delete(p.Revision.Services, name)
		differences = append(differences, name+" (removed)")
	}

	if len(differences) > 0 {
		p.notes = append(p.notes, fmt.Sprintf("The data ran with these changes to revision %d, which come back too: %s.",
			p.Number, text.ListSome(differences, 10)))
	}
}

// findKeptCode returns, by service, the code of failed revisions that had stayed for its data's sake in a state. The
// state, which may be nil, differs from the revision with the given ID.
func (h *History) findKeptCode(revisionID string, state *cluster.StackState) map[string]string {
	revision, exists := store.Get[*cluster.Config](h.snap, revisionID)
	if !exists || state == nil {
		return nil
	}

	var kept map[string]string
	for name, ran := range state.Services {
		code := cluster.CodeOf(&ran)
		hasKeptIt := func(o cluster.Outcome) bool {
			if config, exists := store.Get[*cluster.Config](h.snap, o.ID); exists && !o.WasLive {
				return cluster.CodeOf(new(history.ReadRevision(config).Services[name])) == code
			}
			return o.KeptCode[name] == code
		}
		if code == cluster.CodeOf(new(history.ReadRevision(revision).Services[name])) ||
			!slices.ContainsFunc(h.outcomes, hasKeptIt) {
			continue
		}

		if kept == nil {
			kept = map[string]string{}
		}
		kept[name] = code
	}
	return kept
}

// describeData says whose data a restore point with this revision and state holds.
func (h *History) describeData(number int, revisionID, stateID string) string {
	switch {
	case number == 0:
		return "data of an unknown revision"
	case len(h.findKeptCode(revisionID, h.stack.FindState(stateID))) > 0:
		return fmt.Sprint("data of a failed release after revision ", number)
	}
	return fmt.Sprint("data of revision ", number)
}

// noteKeptCode notes which of a point's services ran the code of a failed revision.
func (h *History) noteKeptCode(p *Point) {
	p.KeptCode = h.findKeptCode(h.findOutcome(p.Number).ID, &p.State)
	if len(p.KeptCode) > 0 {
		names := text.List(slices.Sorted(maps.Keys(p.KeptCode)))
		p.notes = append(p.notes, "The code of a failed revision ran with this data. "+
			"It comes back in "+names+", and may fail again.")
	}
}

// noteOtherCode warns if a one-off command may have migrated a point's data beyond the point's revision.
func (h *History) noteOtherCode(p *Point) {
	if at := h.findOutcome(p.Number).OtherCodeAt; !at.IsZero() && !p.At.Before(at) {
		p.notes = append(p.notes, fmt.Sprintf("Before this point, a one-off command has run other code than the "+
			"running services. If it was a migration, revision %d may fail on this data: "+
			"choose a point from before %s.", p.Number, at.Format(time.RFC3339)))
	}
}

// noteMissingMigrations warns if a point's data is older than its code, as that of a checkpoint from after a volume's
// restore is. A rollback runs no migration.
func (h *History) noteMissingMigrations(p *Point) {
	if !rollout.Specs(p.Revision.Services).HasMigrations() {
		return
	}

	var names []string
	for _, v := range p.volumes {
		if h.findDataMark(v).Lacks(p.DataMark) {
			names = strlist.AddSorted(names, v.name)
		}
	}
	if len(names) > 0 {
		p.notes = append(p.notes, "The restored data of "+text.List(names)+" lacks migrations, "+
			"so the code may fail on it. The next deploy runs the migrations.")
	}
}

// findDataMark returns the last migration that a checkpoint or set-aside data has seen, or zero if that is unknown.
func (h *History) findDataMark(v pointVolume) cluster.DataMark {
	if record, exists := store.Get[*cluster.Volume](h.snap, v.id); exists {
		for _, c := range record.Checkpoints {
			if c.ID == v.checkpoint {
				return c.DataMark
			}
		}
	}
	return v.aside.SetAside.DataMark
}

// describeChanges returns the Compose keys of a service's changes, such as "environment, image".
func describeChanges(changes []drift.Change) string {
	var keys []string
	for _, c := range changes {
		switch c.Kind {
		case shoalapi.DriftAdded:
			return "added"
		case shoalapi.DriftRemoved:
			return "removed"
		}
		keys = strlist.AddSorted(keys, c.Setting)
	}
	return strings.Join(keys, ", ")
}

// RecordWithoutState takes the changes of the point's state out of the specs that the restore's revision records. So
// they stay manual changes, and no later command undoes them without a word.
func (p *Point) RecordWithoutState(recorded rollout.Specs, record func(swarm.ServiceSpec)) {
	for name, ran := range p.State.Services {
		own, isPart := p.deployed[name]
		if written, isWritten := recorded[name]; isPart && isWritten {
			record(drift.Merge(&ran, &own, &written))
		} else {
			delete(recorded, name)
		}
	}
	for _, name := range p.State.Removed {
		record(p.deployed[name])
	}
}
