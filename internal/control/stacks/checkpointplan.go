package stacks

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// This file decides which data gets a checkpoint before a rollout, and says so in the plan. See ADR 138.

// These are the reasons for which data gets no checkpoint. Each follows a list of names and a colon.
const (
	whyHostFolder  = "a folder of the host has no undo. For an undo, mount a named volume in its place"
	whyOtherSystem = "Shoal does not copy a volume that mounts another file system"
	whyTurnedOff   = "checkpoints are turned off"
	whyNoLabel     = "this stack takes checkpoints only with the label " + cluster.LabelCheckpoint
	whyRemoved     = "after a stack's removal, a deploy takes one only with the label " + cluster.LabelCheckpoint
	whyOldNode     = "that needs a newer version of Shoal in the swarm"
	whyLost        = "its node is down, or has lost the volume"
	whyRollback    = "a rollback takes none, even with the label " + cluster.LabelCheckpoint
)

// removedOrigin is the [cluster.Outcome.Origin] of the revision that stands for a removed stack.
const removedOrigin = "data of the removed stack"

func rollsOutMigration(r *cluster.Rollout) bool {
	return slices.ContainsFunc(r.Changes, func(c *cluster.ServiceChange) bool { return c.HasSteps || c.IsAwaited })
}

// compareRollout returns the greatest change of a program in a rollout that has changed no service yet. A service
// without a volume counts too, because it may migrate the data of another.
func compareRollout(snap *store.Snapshot, r *cluster.Rollout) (greatest cluster.ProgramChange) {
	if rollsOutMigration(r) {
		return cluster.NewCode
	}

	for _, c := range r.Changes {
		if c.Spec == nil {
			continue
		}

		s, exists := store.Get[*cluster.Service](snap, c.ID)
		if !exists {
			return cluster.NewCode
		}
		before := cmp.Or(s.SpecInForce(), &s.Spec)
		greatest = max(greatest, cluster.CompareProgram(&before.TaskTemplate, &c.Spec.TaskTemplate))
	}
	return greatest
}

// findCheckpointBase returns the outcome of the revision to which a new checkpoint belongs, or a zero one.
func findCheckpointBase(snap *store.Snapshot, stack *cluster.Stack) cluster.Outcome {
	served := stack.LastServed()
	if served.ID != "" || len(stack.Outcomes) == 0 {
		return served
	}

	first := stack.Outcomes[0]
	if config, exists := store.Get[*cluster.Config](snap, first.ID); exists && len(readRevision(config).Services) == 0 {
		return first // see saveRemovedState
	}
	return cluster.Outcome{}
}

// choosePause returns the longest that a checkpoint may pause the containers. A label that accepts a long pause for a
// release does not accept it for every changed variable.
func choosePause(settings cluster.VolumeSettings, change cluster.ProgramChange) time.Duration {
	if change == cluster.NewSettings {
		return min(settings.FreezeLimit(), cluster.VolumeSettings{}.FreezeLimit())
	}
	return settings.FreezeLimit()
}

// checkpointPlan collects what a rollout does about the data that its services write.
type checkpointPlan struct {
	snap   *store.Snapshot
	change cluster.ProgramChange
	// takesDefaults means that the stack takes checkpoints without a label.
	takesDefaults bool
	// wasRemoved means that the stack has neither services nor revisions, as after `compose down`.
	wasRemoved bool

	required, cheap []string
	pause           time.Duration
	// doubt names a volume whose node is going to refuse its cheap checkpoint, with the reason. Those fail together.
	doubt string
	// skipped names the data without a checkpoint, by the reason.
	skipped map[string][]string
}

// planCheckpoint returns the checkpoint stage of a rollout, or nil if it needs none or gets none.
func (s *submission) planCheckpoint(
	snap *store.Snapshot,
	r *cluster.Rollout,
	specs rollout.Specs,
) *cluster.CheckpointStage {
	change := compareRollout(snap, r)
	if change == cluster.SameProgram || snap.Preview(s.stack) != nil || !snap.ManagersSupport(cluster.Level6) {
		return nil
	}
	if s.cause.GoesBack() {
		s.noteIgnoredLabels(snap, specs, change)
		return nil
	}

	hasServices, hasRevisions := len(snap.StackServices(s.stack)) > 0, latestNumber(snap, s.stack) > 0
	hasNeverServed := hasRevisions && findCheckpointBase(snap, loadStack(snap, s.stack)).ID == ""
	if hasNeverServed && !hasServices {
		return nil
	}

	p := &checkpointPlan{
		snap:          snap,
		change:        change,
		takesDefaults: newestBehavior(specs).TakesCheckpoints,
		wasRemoved:    !hasServices && !hasRevisions,
		skipped:       map[string][]string{},
	}
	p.skipUntrackedData(specs)

	stage := &cluster.CheckpointStage{ID: cluster.NewID()}
	stage.IsOptional = slices.Contains(s.Allow, shoalapi.AllowNoCheckpoint)
	for _, w := range listWrittenVolumes(snap, s.stack, specs) {
		for _, v := range w.records {
			isDefault, why := p.choose(w, v)
			if why != "" {
				p.skip(v.Name, why)
				continue
			}

			stage.Volumes, stage.Services = append(stage.Volumes, v.ID), addSorted(stage.Services, w.services...)
			p.pause = max(p.pause, choosePause(w.checkpointSettings(v), change))
			if isDefault {
				stage.Defaults = append(stage.Defaults, v.ID)
				p.addCheap(v)
			} else {
				p.required = addSorted(p.required, v.Name)
			}
			for _, c := range homes.ListEvicted(v, isDefault) {
				s.out.EvictedCheckpoints = append(s.out.EvictedCheckpoints, c.Revision)
			}
		}
	}

	if len(stage.Volumes) == 0 {
		s.noCheckpoint, stage = strings.Join(p.listSkipped(), "; "), nil
		if rollsOutMigration(r) { // the client has an advice of its own for these
			s.out.Unprotected = p.skipped[whyNoLabel]
			delete(p.skipped, whyNoLabel)
		}
	}

	// A revision may still turn out to have served when this one replaces it, so the stage decides.
	if !hasNeverServed {
		s.out.PlanNotes = append(s.out.PlanNotes, p.describe()...)
	}

	slices.Sort(s.out.EvictedCheckpoints)
	s.out.Checkpointed = addSorted(slices.Clone(p.required), p.cheap...)
	s.out.EvictedCheckpoints = slices.Compact(s.out.EvictedCheckpoints)
	return stage
}

// choose reports whether a volume gets a checkpoint only if that is cheap, or returns why it gets none.
func (p *checkpointPlan) choose(w *writtenVolume, v *cluster.Volume) (isDefault bool, whyNone string) {
	isLabelled := w.checkpointSettings(v).Checkpoint > 0
	home, isMember := p.snap.Node(v.Home)
	hasLevel := p.snap.HasLevel(cluster.Level7) || p.snap.MayTakeLevel(cluster.Level7)

	switch report := v.HomeReport(); {
	case p.wasRemoved && homes.IsLost(p.snap, v): // removing and deploying again recovers from that loss
		return false, whyLost
	case isLabelled && p.change == cluster.NewCode:
		return false, ""
	case !isLabelled && (w.labels[cluster.LabelCheckpoint] != "" || v.HasCheckpointsOff):
		return false, whyTurnedOff
	case !isLabelled && !p.takesDefaults:
		return false, whyNoLabel
	case p.wasRemoved:
		return false, whyRemoved
	case !isMember, report.Missing:
		return false, whyLost
	case report.Epoch == 0:
		return false, "its node has not reported the volume yet"
	case !hasLevel, home.FeatureLevel() < cluster.Level7:
		return false, whyOldNode
	}
	return true, ""
}

func (p *checkpointPlan) addCheap(v *cluster.Volume) {
	p.cheap = addSorted(p.cheap, v.Name)
	if why := homes.ForeseeNoCheckpoint(p.snap, v); why != "" {
		p.doubt = v.Name + ": " + why
	}
}

func (p *checkpointPlan) skip(name, why string) { p.skipped[why] = addSorted(p.skipped[why], name) }

// skipUntrackedData notes the written mounts that are no local volumes.
func (p *checkpointPlan) skipUntrackedData(specs rollout.Specs) {
	for _, spec := range specs {
		if spec.Labels[cluster.LabelData] == cluster.DataAny || spec.Mode.Global != nil { // caches, and agents of the nodes
			continue
		}

		for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
			switch {
			case !cluster.HoldsData(m):
			case m.Type == mount.TypeBind && !cluster.IsSystemPath(path.Clean(m.Source)):
				p.skip(m.Source, whyHostFolder)
			case !homes.HasLocalDriver(m):
				p.skip(m.Source, whyOtherSystem)
			}
		}
	}
}

// listSkipped returns the names of the data without a checkpoint, each group followed by its reason.
func (p *checkpointPlan) listSkipped() (groups []string) {
	for _, why := range slices.Sorted(maps.Keys(p.skipped)) {
		groups = append(groups, text.ListSome(p.skipped[why], 3)+": "+why)
	}
	return groups
}

// describe returns the plan's sentences, of which a stack without data gets none.
func (p *checkpointPlan) describe() (notes []string) {
	required, cheap := text.ListSome(p.required, 3), text.ListSome(p.cheap, 3)
	pause := fmt.Sprintf(", with a pause of up to %s.", p.pause)
	if p.wasRemoved {
		pause = "."
	}

	switch expectsCheap := len(p.cheap) > 0 && p.doubt == ""; {
	case len(p.required) > 0 && expectsCheap:
		notes = append(notes, "Takes a checkpoint of "+required+", and of "+cheap+" if that is cheap"+pause)
	case len(p.required) > 0:
		notes = append(notes, "Takes a checkpoint of "+required+pause)
	case expectsCheap:
		notes = append(notes, "Takes a checkpoint of "+cheap+" if that is cheap"+pause)
	}

	if p.doubt != "" {
		notes = append(notes, "Expects to go on without a checkpoint of "+p.doubt+".")
	}
	for _, group := range p.listSkipped() {
		notes = append(notes, describeSkipped(group))
	}
	return notes
}

func describeSkipped(group string) string { return "Goes on without a checkpoint of " + group + "." }

// noteIgnoredLabels says in the plan of a rollback that it takes none of the checkpoints that labels require. It must
// work when a disk is full, and must not hide the checkpoint from before the release that it undoes.
func (s *submission) noteIgnoredLabels(snap *store.Snapshot, specs rollout.Specs, change cluster.ProgramChange) {
	if s.cause != transition.StackRollback || change != cluster.NewCode {
		return
	}

	var names []string
	for _, w := range listWrittenVolumes(snap, s.stack, specs) {
		if slices.ContainsFunc(w.records, func(v *cluster.Volume) bool { return v.Settings.Checkpoint > 0 }) {
			names = append(names, w.name)
		}
	}
	if len(names) > 0 {
		s.note("%s", describeSkipped(text.ListSome(names, 3)+": "+whyRollback))
	}
}

// saveRemovedState gives a stack without revisions and services a first revision without services, if its deploy takes
// a checkpoint. The code that wrote the data is unknown, so going back to that checkpoint starts no code.
func (d draft) saveRemovedState(ctx context.Context, sub *submission, stack *cluster.Stack) error {
	snap := d.snapshot()
	if len(sub.out.Checkpointed) == 0 || latestNumber(snap, stack.ID) > 0 || len(snap.StackServices(stack.ID)) > 0 {
		return nil
	}

	removed := &submission{stack: stack.ID, out: shoalapi.Submitted{ID: cluster.NewID()}}
	if err := d.createRevision(ctx, removed, cluster.Revision{}); err != nil {
		return err
	}

	// It does not count as live, or a plain rollback would remove all services.
	stack.Outcomes = []cluster.Outcome{{
		Number: removed.out.Number,
		ID:     removed.out.ID,
		Origin: removedOrigin,
		State:  cluster.RevisionSuperseded,
	}}
	return nil
}
