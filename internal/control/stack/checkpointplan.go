package stack

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/limitations"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// This file decides which data gets a checkpoint before a rollout, and says so in the plan.
// See docs/internals/design/rollbacks.md.

// removedOrigin is the [cluster.Outcome.Origin] of the revision that stands for a removed stack.
const removedOrigin = "data of the removed stack"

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
	change := rollout.ComparePrograms(snap, r)
	if change == cluster.SameProgram || snap.Preview(s.stack) != nil {
		return nil
	}
	if s.cause.GoesBack() {
		s.noteIgnoredLabels(snap, specs, change)
		return nil
	}

	hasServices, hasRevisions := len(snap.StackServices(s.stack)) > 0, history.LatestNumber(snap, s.stack) > 0
	hasNeverServed := hasRevisions && history.FindCheckpointBase(snap, history.LoadStack(snap, s.stack)).ID == ""
	if hasNeverServed && !hasServices {
		return nil
	}

	p := &checkpointPlan{
		snap:          snap,
		change:        change,
		takesDefaults: rollout.HasComposeMode(specs),
		wasRemoved:    !hasServices && !hasRevisions,
		skipped:       map[string][]string{},
	}
	for _, spec := range specs {
		for source, why := range datasafety.ListUntrackedData(snap, &spec) {
			p.skip(source, why)
		}
	}

	stage := &cluster.CheckpointStage{ID: cluster.NewID()}
	stage.IsOptional = slices.Contains(s.Allow, shoalapi.AllowNoCheckpoint)
	for _, w := range datasafety.ListWrittenVolumes(snap, s.stack, specs) {
		for _, v := range w.Records {
			isDefault, why := p.choose(w, v)
			if why != "" {
				p.skip(v.Name, why)
				continue
			}

			stage.Volumes, stage.Services = append(stage.Volumes, v.ID), strlist.AddSorted(stage.Services,
				w.Services...)
			p.pause = max(p.pause, datasafety.ChoosePause(w.CheckpointSettings(v), change))
			if isDefault {
				stage.Defaults = append(stage.Defaults, v.ID)
				p.addCheap(v)
			} else {
				p.required = strlist.AddSorted(p.required, v.Name)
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
	if stage == nil && rollout.HasMigration(r) { // the client has an advice of its own for these
		s.out.Unprotected = p.skipped[datasafety.WhyNoLabel]
		delete(p.skipped, datasafety.WhyNoLabel)
	}

	// If no revision has served yet, the plan says nothing. The last one may still go live before this one replaces it,
	// so the stage decides later.
	if !hasNeverServed {
		s.reportEach(check.Checkpoint, p.describe())
	}

	slices.Sort(s.out.EvictedCheckpoints)
	s.out.Checkpointed = strlist.AddSorted(slices.Clone(p.required), p.cheap...)
	s.out.EvictedCheckpoints = slices.Compact(s.out.EvictedCheckpoints)
	return stage
}

// choose reports whether a volume gets a checkpoint only if that is cheap, or returns why it gets none.
func (p *checkpointPlan) choose(w *datasafety.WrittenVolume, v *cluster.Volume) (isDefault bool, whyNone string) {
	isLabelled := w.CheckpointSettings(v).Checkpoint > 0
	whyNever := w.FindWhyNever(v, p.takesDefaults)
	_, isMember := p.snap.Node(v.Home)

	switch report := v.HomeReport(); {
	case p.wasRemoved && homes.IsLost(p.snap, v): // removing and deploying again recovers from that loss
		return false, datasafety.WhyLost
	case isLabelled && p.change == cluster.NewCode:
		return false, ""
	case whyNever != "":
		return false, whyNever
	case !isMember, report.Missing:
		return false, datasafety.WhyLost
	case report.Epoch == 0:
		return false, "its node has not reported the volume yet"
	}
	return true, ""
}

func (p *checkpointPlan) addCheap(v *cluster.Volume) {
	p.cheap = strlist.AddSorted(p.cheap, v.Name)
	if why := homes.ForeseeNoCheckpoint(p.snap, v); why != "" {
		p.doubt = v.Name + ": " + why
	}
}

func (p *checkpointPlan) skip(name, why string) {
	p.skipped[why] = strlist.AddSorted(p.skipped[why], name)
}

// dropShownReasons keeps the plan's notes from repeating what its limitations say.
func (p *checkpointPlan) dropShownReasons(s *submission) {
	maps.DeleteFunc(p.skipped, func(why string, _ []string) bool {
		return s.showsCause(limitations.LastingCauses[why])
	})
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
	for _, w := range datasafety.ListWrittenVolumes(snap, s.stack, specs) {
		if slices.ContainsFunc(w.Records, func(v *cluster.Volume) bool { return v.Settings.Checkpoint > 0 }) {
			names = append(names, w.Name)
		}
	}
	if len(names) > 0 {
		s.report(check.Checkpoint, "%s", describeSkipped(text.ListSome(names, 3)+": "+datasafety.WhyRollback))
	}
}

// saveRemovedState gives a stack without revisions and services a first revision without services, if its deploy takes
// a checkpoint. The code that wrote the data is unknown, so going back to that checkpoint starts no code.
func (d draft) saveRemovedState(ctx context.Context, sub *submission, stack *cluster.Stack) error {
	snap := d.State()
	if len(sub.out.Checkpointed) == 0 || history.LatestNumber(snap, stack.ID) > 0 ||
		len(snap.StackServices(stack.ID)) > 0 {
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
