package stack

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// This file decides which data gets a checkpoint before a rollout, and says so in the plan.
// See docs/internals/design/rollbacks.md.

// These are the reasons for which data gets no checkpoint. Each follows a list of names and a colon.
const (
	whyHostFolder  = "a folder of the host has no undo. For an undo, mount a named volume in its place"
	whyOtherSystem = "Shoal does not copy a volume that mounts another file system"
	whyTurnedOff   = "checkpoints are turned off"
	whyNoLabel     = "this stack takes checkpoints only with the label " + cluster.LabelCheckpoint
	whyLost        = "its node is down, or has lost the volume"
	whyRollback    = "a rollback takes none, even with the label " + cluster.LabelCheckpoint
)

// removedOrigin is the [cluster.Outcome.Origin] of the revision that stands for a removed stack.
const removedOrigin = "data of the removed stack"

func rollsOutMigration(r *cluster.Rollout) bool {
	return slices.ContainsFunc(r.Changes, func(c *cluster.ServiceChange) bool { return c.HasHooks || c.IsAwaited })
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
	// wasRemoved means that the stack has neither services nor revisions, as after its removal.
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
	if change == cluster.SameProgram || snap.Preview(s.stack) != nil {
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
		takesDefaults: hasComposeMode(specs),
		wasRemoved:    !hasServices && !hasRevisions,
		skipped:       map[string][]string{},
	}
	for _, spec := range specs {
		for source, why := range listUntrackedData(snap, &spec) {
			p.skip(source, why)
		}
	}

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
	}
	p.dropShownReasons(s)
	if stage == nil && rollsOutMigration(r) { // the client has an advice of its own for these
		s.out.Unprotected = p.skipped[whyNoLabel]
		delete(p.skipped, whyNoLabel)
	}

	// A revision may still turn out to have served when this one replaces it, so the stage decides.
	if !hasNeverServed {
		s.reportEach(check.Checkpoint, p.describe())
	}

	slices.Sort(s.out.EvictedCheckpoints)
	s.out.Checkpointed = addSorted(slices.Clone(p.required), p.cheap...)
	s.out.EvictedCheckpoints = slices.Compact(s.out.EvictedCheckpoints)
	return stage
}

// choose reports whether a volume gets a checkpoint only if that is cheap, or returns why it gets none.
func (p *checkpointPlan) choose(w *writtenVolume, v *cluster.Volume) (isDefault bool, whyNone string) {
	isLabelled := w.checkpointSettings(v).Checkpoint > 0
	whyNever := w.findWhyNever(v, p.takesDefaults)
	_, isMember := p.snap.Node(v.Home)

	switch report := v.HomeReport(); {
	case p.wasRemoved && homes.IsLost(p.snap, v): // removing and deploying again recovers from that loss
		return false, whyLost
	case isLabelled && p.change == cluster.NewCode:
		return false, ""
	case whyNever != "":
		return false, whyNever
	case !isMember, report.Missing:
		return false, whyLost
	case report.Epoch == 0:
		return false, "its node has not reported the volume yet"
	}
	return true, ""
}

// findWhyNever returns why the settings leave a volume without a checkpoint in every release, or "".
func (w *writtenVolume) findWhyNever(v *cluster.Volume, takesDefaults bool) string {
	switch {
	case w.checkpointSettings(v).Checkpoint > 0:
		return ""
	case w.labels[cluster.LabelCheckpoint] != "" || v.HasCheckpointsOff:
		return whyTurnedOff
	case !takesDefaults:
		return whyNoLabel
	}
	return ""
}

func (p *checkpointPlan) addCheap(v *cluster.Volume) {
	p.cheap = addSorted(p.cheap, v.Name)
	if why := homes.ForeseeNoCheckpoint(p.snap, v); why != "" {
		p.doubt = v.Name + ": " + why
	}
}

func (p *checkpointPlan) skip(name, why string) { p.skipped[why] = addSorted(p.skipped[why], name) }

// listUntrackedData yields the sources of a service's written mounts that are no local volumes, each with the reason
// for which it gets no checkpoint.
func listUntrackedData(snap *store.Snapshot, spec *swarm.ServiceSpec) iter.Seq2[string, string] {
	return func(yield func(source, why string) bool) {
		if spec.Labels[cluster.LabelData] == cluster.DataAny || spec.Mode.Global != nil { // caches, and nodes' agents
			return
		}

		for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
			why := ""
			switch {
			case !cluster.HoldsData(m):
			case m.Type == mount.TypeBind && !cluster.IsSystemPath(path.Clean(m.Source)):
				why = whyHostFolder
			case !homes.HasLocalDriver(m), isOtherFileSystem(snap, spec.Labels[cluster.LabelStack], m.Source):
				why = whyOtherSystem
			}

			if why != "" && !yield(m.Source, why) {
				return
			}
		}
	}
}

// isOtherFileSystem reports whether a node has found that a stack's volume was created with options, as for NFS. The
// mount of an external volume does not show that.
func isOtherFileSystem(snap *store.Snapshot, stack, name string) bool {
	for v := range snap.VolumesByName(name) {
		if v.HomeReport().External && slices.Contains(v.Owners, cluster.StackOwner(stack)) {
			return true
		}
	}
	return false
}

// dropShownReasons keeps the plan's notes from repeating what its limitations say.
func (p *checkpointPlan) dropShownReasons(s *submission) {
	maps.DeleteFunc(p.skipped, func(why string, _ []string) bool { return s.showsCause(lastingCauses[why]) })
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
		s.report(check.Checkpoint, "%s", describeSkipped(text.ListSome(names, 3)+": "+whyRollback))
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
