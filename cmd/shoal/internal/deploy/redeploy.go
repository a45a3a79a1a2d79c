package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// maxListedVariables is how many names a message lists.
const maxListedVariables = 10

// redeploy describes a deploy of a revision's stored files with other values.
type redeploy struct {
	// number is that of the revision, and latest that of the stack's newest revision when it was chosen.
	number, latest int
	change         *cluster.VariableChange // nil for a rollback
}

// EditVariables changes the stack's stored variables, in place of Load, Plan and Apply. Unless the edit only stores
// them or no revision is live, it deploys the live revision with the change, and reports that there is one to wait for.
func (d *Deployment) EditVariables(ctx context.Context, edit shoalapi.VariableEdit) (hasDeployed bool, err error) {
	if err := daemon.CheckRole(ctx, d.cli, cluster.RoleOperator, d.opts.Stack); err != nil {
		return false, err
	}
	if err := runSteps(ctx, d.recognizePreview, d.readSwarm); err != nil {
		return false, err
	}

	store := VariableStore{Cli: d.cli, Stack: d.opts.Stack, ForPreviews: edit.ForPreviews}
	stored, err := store.Fetch(ctx, true)
	if err != nil {
		return false, err
	}

	change, err := d.completeChange(ctx, edit, stored)
	if err != nil {
		return false, err
	}

	changed, err := stored.Apply(stored.Unaccepted.SkipRemoved(change), "", time.Time{})
	if err != nil {
		return false, err
	}

	base, err := d.findLiveRevision(ctx)
	onlyStores := edit.OnlyStores || edit.ForPreviews || d.preview.ID != "" // the swarm refuses it for a preview
	if onlyStores || err == nil && base == 0 {
		return false, d.storeVariables(ctx, store, change)
	}
	if err != nil {
		return false, err
	}

	d.cli.HideValuesFromScripts()
	d.maskValues(stored.VariableSet, changed)
	d.redeploy = &redeploy{number: base, latest: deployed.Latest(d.state).Number, change: &change}
	if err := d.reread(ctx, stored, changed); err != nil {
		return false, fmt.Errorf("%w\nNothing was stored or deployed.\nGuide: shoal docs environment", d.cli.HideInError(err))
	}

	fixGeneratedValues(&change, stored.VariableSet, changed)
	d.warnOfUnused(change, changed)
	return true, runSteps(ctx, d.Plan, d.Apply)
}

// DescribeFailedEdit returns what has become of the change of [Deployment.EditVariables] after Wait has failed.
func (d *Deployment) DescribeFailedEdit(ctx context.Context) string {
	stack, err := deployed.Brief(ctx, d.cli, d.opts.Stack)
	switch outcome := findOutcome(stack, d.submitted.ID); {
	case err != nil || !outcome.State.HasEnded() && !outcome.WentBack:
		return "The change of variables stays stored, unless the revision is rolled back."
	case outcome.WentBack && len(outcome.Stayed) > 0:
		return "The change of variables was undone too, unless it chooses an image that stays."
	case outcome.WentBack:
		return "The change of variables was undone too."
	}
	return "The change of variables stays stored: correct it with 'shoal env set'."
}

// fixGeneratedValues makes the swarm store the random values with which the files were read.
// A value that exists is left out, since an admin who stores it accepts it.
func fixGeneratedValues(change *cluster.VariableChange, stored, changed cluster.VariableSet) {
	for _, name := range change.Generate {
		id, _ := changed.Resolve(change.File, name) // Apply has resolved it before
		if _, exists := stored.Find(id); !exists {
			v, _ := changed.Find(id)
			change.Set[name] = v.Value
		}
	}
	change.Generate = nil
}

func (d *Deployment) storeVariables(ctx context.Context, store VariableStore, change cluster.VariableChange) error {
	if err := store.Change(ctx, change); err != nil {
		return err
	}

	verb, owner := "Stored", "stack "+store.Stack
	if len(change.Set)+len(change.Generate) == 0 && len(change.Remove) > 0 {
		verb = "Removed"
	}
	if store.ForPreviews {
		owner = "the previews of " + owner
	}
	if change.File != "" && change.File != cluster.DotEnv {
		owner = change.File + " of " + owner
	}

	line := fmt.Sprintf("%s %s for %s. This applies from the next deploy.",
		verb, text.Count(len(change.Names()), "variable"), owner)
	d.progress.Printf("%s", progress.Wrap(line, "  "))
	return nil
}

// findLiveRevision returns the number of the last revision that went live, or 0. It refuses to undo a deploy that is
// still rolling out, unless that differs only in its variables: the user may be correcting a value.
func (d *Deployment) findLiveRevision(ctx context.Context) (number int, err error) {
	for _, r := range d.state.Revisions {
		if r.WasLive {
			number = r.Number
		}
	}

	latest := deployed.Latest(d.state)
	if number == 0 || latest.Number == number || latest.State.HasEnded() {
		return number, nil
	}

	live, liveErr := deployed.Revision(ctx, d.cli.Client(), d.opts.Stack, number)
	rolling, err := deployed.Revision(ctx, d.cli.Client(), d.opts.Stack, latest.Number)
	if err := cmp.Or(liveErr, err); err != nil || hasSameSources(live, rolling) {
		return number, err
	}

	return 0, fmt.Errorf("revision %d of stack %s is still rolling out, so nothing was stored:\n"+
		"wait for it, or add --no-deploy", latest.Number, d.opts.Stack)
}

// hasSameSources reports whether next has the files and built images of live, and later variables.
func hasSameSources(live, next cluster.Revision) bool {
	if live.Variables == nil || next.Variables == nil || next.Variables.Number == live.Variables.Number {
		return false
	}

	hasSameImages := maps.EqualFunc(live.Services, next.Services, func(a, b swarm.ServiceSpec) bool {
		return slices.Equal(slices.Collect(cluster.SwarmImageIDs(&a.TaskTemplate)),
			slices.Collect(cluster.SwarmImageIDs(&b.TaskTemplate)))
	})
	return hasSameImages && slices.Equal(live.Files, next.Files) && slices.Equal(live.Attachments, next.Attachments)
}

// reread loads the stored files of the revision in d.redeploy with the variables changed, in place of Load. stored is
// what the swarm has now.
func (d *Deployment) reread(ctx context.Context, stored shoalapi.Variables, changed cluster.VariableSet) error {
	revision, err := deployed.Revision(ctx, d.cli.Client(), d.opts.Stack, d.redeploy.number)
	if err != nil {
		return err
	}
	if err := d.redeploy.checkComplete(revision, stored.VariableSet); err != nil {
		return errors.New(progress.Wrap(err.Error(), ""))
	}

	if d.redeploy.change != nil {
		d.showEarlierVariables(stored.VariableSet, *revision.Variables)
	}

	// Built images, digests and copies of files come from that revision, even if a later one has replaced them.
	for name, spec := range revision.Services {
		service := d.current[name]
		service.Spec = spec
		d.current[name] = service
	}

	o, preview := &d.opts, d.opts.Compose.Preview
	o.HasNoFolder, o.FindsProject, o.TakesPushes, o.Prune = true, false, false, false
	o.Resolve, o.Commit, o.Replicas = ResolveChanged, revision.Commit, revision.Variables.Replicas
	o.Compose, o.Mode = compose.Reread(revision), ""
	o.Compose.Preview, o.Compose.Stored, o.Compose.Build = preview, stored, hasBuiltImage(d.current)
	d.describeDeployed()
	d.chooseMode()
	o.RunsJobs = false

	// The number stays that of the swarm. The revision's own deploy has shown the warnings.
	o.Compose.Stored.Variables, o.Compose.Stored.Files = changed.Variables, changed.Files
	d.stack, err = compose.Load(o.Stack, o.Compose, io.Discard)
	if err != nil {
		return err
	}

	d.updateMask()
	if err := d.checkBuildsKept(); err != nil {
		return err
	}
	return runSteps(ctx, d.fitPreview, d.scaleServices, d.recordMode, d.planCopies, d.compareIgnoredInCopies)
}

// checkComplete returns an error unless the swarm has all that the revision was made from.
func (r *redeploy) checkComplete(revision cluster.Revision, stored cluster.VariableSet) error {
	use := revision.Variables
	if use == nil || use.IsPartial || len(revision.Files) == 0 {
		return fmt.Errorf("the swarm does not have the complete files of revision %d: "+
			"deploy the whole stack from its folder once", r.number)
	}

	change := cmp.Or(r.change, &cluster.VariableChange{})
	var lacking []string
	for _, id := range use.Local {
		// A value that was stored before the revision is one that the client has overridden.
		v, _ := stored.Find(id)
		meant, _ := stored.Resolve(change.File, id.Name)
		_, isSet := change.Set[id.Name]
		isSupplied := isSet && meant == id
		if v.ChangedIn <= use.Number && !isSupplied {
			lacking = append(lacking, id.String())
		}
	}

	if len(lacking) > 0 {
		return fmt.Errorf("revision %d used values that the swarm does not have, for %s: "+
			"store them with 'shoal env import FILE' or 'shoal env set'",
			r.number, text.ListSome(lacking, maxListedVariables))
	}
	return nil
}

// checkBuildsKept refuses a change of a variable that a build uses, because the swarm has no source to build from.
func (d *Deployment) checkBuildsKept() error {
	for _, b := range d.stack.Builds() {
		if image, _ := d.deployedBuild(b.Service); image == "" && b.Image != "" {
			b.IsIgnored = true // the revision was deployed with --build=false
		}
		if b.IsIgnored || d.redeploy.change == nil { // a rollback returns to the image as it was built
			continue
		}

		for _, name := range d.redeploy.change.AffectedNames() {
			if !b.UsesVariable(name) {
				continue
			}

			next := "'shoal deploy' in the project's folder"
			if d.opts.Commit != nil {
				next = "'shoal stack sync " + d.opts.Stack + "'"
			}
			return errors.New(progress.Wrap(fmt.Sprintf("the build of service %s uses %s, and needs the source code: "+
				"store the change with --no-deploy, then run %s", b.Service, name, next), ""))
		}
	}
	return nil
}

// warnOfUnused names the changed variables that reach no service, as after a typing error.
func (d *Deployment) warnOfUnused(change cluster.VariableChange, changed cluster.VariableSet) {
	use := d.stack.VariableUse(d.opts.Commit != nil)
	var unused []string
	for _, name := range slices.Sorted(maps.Keys(change.Set)) {
		id, _ := changed.Resolve(change.File, name) // Apply has resolved it before
		if !slices.Contains(use.Stored, id) && !compose.IsSetting(id) {
			unused = append(unused, id.String())
		}
	}

	if len(unused) > 0 {
		d.progress.Warnf("revision %d does not use what is stored for %s: "+
			"check the name, or add a placeholder to the Compose file",
			d.redeploy.number, text.ListSome(unused, maxListedVariables))
	}
}

// keepCurrentVariables completes a rollback whose revision had other values than the swarm stores now, apart from those
// that choose images. If the revision's files cannot be read again, the rollback goes ahead with the revision's values,
// and the swarm names them.
func (d *Deployment) keepCurrentVariables(ctx context.Context, request *shoalapi.Rollback) error {
	number := cmp.Or(request.To, d.state.RollbackTarget)
	if !d.state.HasVariables || number == 0 {
		return nil
	}
	if err := d.readVariables(ctx); err != nil {
		return err
	}

	stored := d.opts.Compose.Stored
	revision, err := deployed.Revision(ctx, d.cli.Client(), d.opts.Stack, number)
	if err != nil || revision.Variables == nil {
		return err
	}

	// The swarm stores the same with the rollback. If that is not possible, it says so.
	next, err := stored.WithImageVariables(stored.ListImageChanges(*revision.Variables), "", time.Time{})
	if err != nil || len(next.ChangedSince(*revision.Variables)) == 0 {
		return nil
	}

	reader := New(d.cli, Options{Stack: d.opts.Stack, IsQuiet: true})
	reader.state, reader.current, reader.redeploy = d.state, map[string]swarm.Service{}, &redeploy{number: number}
	reread := func(ctx context.Context) error { return reader.reread(ctx, stored, next) }
	err = runSteps(ctx, reader.recognizePreview, reread, reader.runSecretCommands, reader.buildImages, reader.sendCopies)
	if err != nil {
		reason := strings.Join(strings.Fields(err.Error()), " ")
		d.progress.Warnf("the rollback cannot use the current variables: %s", reason)
		return context.Cause(ctx)
	}

	sub, err := reader.newSubmission(forReal)
	request.To, request.WithVariables = number, &sub
	return err
}
