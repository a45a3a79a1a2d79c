package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// redeploy describes a deploy of a revision's stored files with other values.
type redeploy struct {
	// number is that of the revision, and latest that of the stack's newest revision when it was chosen.
	number, latest int
	change         *cluster.VariableChange // nil for a rollback
	// values holds the variables before and after the change, which a log must not get.
	values []cluster.Variable
}

// EditVariables changes the stack's stored variables. Unless the edit only stores them or no revision is live, it
// deploys the live revision with the change. Otherwise the result has no ID.
func EditVariables(ctx context.Context, cli *dryrun.Cli, opts Options, edit shoalapi.VariableEdit) (Submitted, error) {
	s := newSession(cli, opts)
	if err := daemon.CheckRole(ctx, cli, cluster.RoleOperator, opts.Stack); err != nil {
		return Submitted{}, err
	}

	opts, err := recognizePreview(ctx, cli, opts)
	if err != nil {
		return Submitted{}, err
	}

	before, err := observe.ReadStack(ctx, cli, opts.Stack)
	if err != nil {
		return Submitted{}, err
	}

	store := VariableStore{Cli: cli, Stack: opts.Stack, ForPreviews: edit.ForPreviews}
	stored, err := store.Fetch(ctx, true)
	if err != nil {
		return Submitted{}, err
	}

	editor := variableEditor{s, opts, before}
	change, err := editor.completeChange(ctx, edit, stored)
	if err != nil {
		return Submitted{}, err
	}

	changed, err := stored.Apply(stored.Unaccepted.SkipRemoved(change), "", time.Time{})
	if err != nil {
		return Submitted{}, err
	}

	base, err := editor.findLiveRevision(ctx)
	onlyStores := edit.OnlyStores || edit.ForPreviews || opts.preview().ID != "" // the swarm refuses it for a preview
	if onlyStores || err == nil && base == 0 {
		err := editor.storeVariables(ctx, store, change)
		return Submitted{Warnings: s.out.Warnings(), OwnWarnings: s.out.OwnWarnings()}, err
	}
	if err != nil {
		return Submitted{}, err
	}

	cli.HideValuesFromScripts()
	opts.redeploy = &redeploy{number: base, latest: deployed.Latest(before.State).Number, change: &change}
	opts.redeploy.values = slices.Concat(stored.Variables, changed.Variables)
	maskValues(cli, opts, before, nil)
	p, err := reread(ctx, s, opts, before, stored, changed)
	if err != nil {
		return Submitted{}, fmt.Errorf("%w\nNothing was stored or deployed.\nGuide: shoal docs environment",
			cli.HideInError(err))
	}

	fixGeneratedValues(&change, stored.VariableSet, changed)
	warnOfUnused(s.out, p.opts, p.stack, changed)
	return PlanAndSubmit(ctx, p)
}

// DescribeFailedEdit returns what has become of the change of [EditVariables] after Wait has failed.
func (s Submitted) DescribeFailedEdit(ctx context.Context) string {
	stack, err := deployed.Brief(ctx, s.cli, s.opts.Stack)
	switch outcome := deployed.FindOutcome(stack, s.ID); {
	case err != nil || !outcome.State.HasEnded() && !outcome.WentBack:
		return "The change of variables stays stored, unless the revision is rolled back."
	case len(outcome.Working) > 0:
		return "The change of variables stays stored, because a service that works may use it."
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

// reread loads the stored files of the revision in opts.redeploy with the variables changed, in place of Load. stored
// is what the swarm has now.
func reread(
	ctx context.Context, s session, opts Options, before deployed.Stack,
	stored shoalapi.Variables, changed cluster.VariableSet,
) (p Project, err error) {
	revision, err := deployed.Revision(ctx, s.cli.Client(), opts.Stack, opts.redeploy.number)
	if err != nil {
		return p, err
	}
	if err := opts.redeploy.checkComplete(revision, stored.VariableSet); err != nil {
		return p, errors.New(progress.Wrap(err.Error(), ""))
	}

	if opts.redeploy.change != nil {
		showEarlierVariables(s.out, opts.redeploy.change, stored.VariableSet, *revision.Variables)
	}

	// Built images, digests and copies of files come from that revision, even if a later one has replaced them.
	services := map[string]swarm.Service{}
	maps.Copy(services, before.Services)
	for name, spec := range revision.Services {
		service := services[name]
		service.Spec = spec
		services[name] = service
	}
	before.Services = services

	o, preview := opts, opts.Compose.Preview
	o.HasNoFolder, o.FindsProject, o.TakesPushes, o.Prune = true, false, false, false
	o.Resolve, o.Commit, o.Replicas = ResolveChanged, revision.Commit, revision.Variables.Replicas
	o.Compose, o.Mode = compose.Reread(revision), ""
	o.Compose.Preview, o.Compose.Stored, o.Compose.Build = preview, stored, hasBuiltImage(before.Services)
	o = chooseMode(describeDeployed(o, before), before)
	o.RunsJobs = false

	// The number stays that of the swarm. The revision's own deploy has shown the warnings.
	o.Compose.Stored.Variables, o.Compose.Stored.Files = changed.Variables, changed.Files
	stack, err := compose.Load(o.Stack, o.Compose, io.Discard)
	if err != nil {
		return p, err
	}

	maskValues(s.cli, o, before, stack)
	if err := checkBuildsKept(o, stack, before); err != nil {
		return p, err
	}

	p = Project{session: s, opts: o, before: before}
	p.stack, p.notes = stack, fitPreview(s.out, stack, preview)
	if err := applyOptions(o, stack); err != nil {
		return p, err
	}

	p.files, err = p.planFiles(ctx)
	if err != nil {
		return p, err
	}

	p.provenance = provenance{awaitOrigin: startFindingOrigin(ctx, o), ignoredInCopies: p.compareIgnoredInCopies(ctx)}
	p.scope.kept = listKept(stack, nil)
	return p, nil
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
			r.number, text.ListSome(lacking, output.MaxListedVariables))
	}
	return nil
}

// checkBuildsKept refuses a change of a variable that a build uses, because the swarm has no source to build from.
func checkBuildsKept(opts Options, stack *compose.Stack, before deployed.Stack) error {
	for _, b := range stack.Builds() {
		if image, _ := before.Build(b.Service); image == "" && b.Image != "" {
			b.IsIgnored = true // the revision was deployed with --build=false
		}
		if b.IsIgnored || opts.redeploy.change == nil { // a rollback returns to the image as it was built
			continue
		}

		for _, name := range opts.redeploy.change.AffectedNames() {
			if !b.UsesVariable(name) {
				continue
			}

			next := "'shoal deploy' in the project's folder"
			if opts.Commit != nil {
				next = "'shoal stack sync " + opts.Stack + "'"
			}
			return errors.New(progress.Wrap(fmt.Sprintf("the build of service %s uses %s, and needs the source code: "+
				"store the change with --no-deploy, then run %s", b.Service, name, next), ""))
		}
	}
	return nil
}

// warnOfUnused names the changed variables that reach no service, as after a typing error.
func warnOfUnused(out *output.Printer, opts Options, stack *compose.Stack, changed cluster.VariableSet) {
	change, use := opts.redeploy.change, stack.VariableUse(opts.Commit != nil)
	var unused []string
	for _, name := range slices.Sorted(maps.Keys(change.Set)) {
		id, _ := changed.Resolve(change.File, name) // Apply has resolved it before
		if !slices.Contains(use.Stored, id) && !compose.IsSetting(id) {
			unused = append(unused, id.String())
		}
	}

	if len(unused) > 0 {
		out.Warnf("revision %d does not use what is stored for %s: "+
			"check the name, or add a placeholder to the Compose file",
			opts.redeploy.number, text.ListSome(unused, output.MaxListedVariables))
	}
}

// showEarlierVariables names the variables that a change of others also deploys, because they were stored without a
// deploy. use is that of the live revision.
func showEarlierVariables(
	out *output.Printer, change *cluster.VariableChange, stored cluster.VariableSet, use cluster.VariableUse,
) {
	var names []string
	for _, id := range stored.ChangedSince(use) {
		meant, _ := stored.Resolve(change.File, id.Name) // Apply has resolved the changed ones before
		if meant != id || !slices.Contains(change.Names(), id.Name) {
			names = append(names, id.String())
		}
	}

	if len(names) > 0 {
		line := "Also deploying what was stored earlier for " + text.ListSome(names, output.MaxListedVariables) + "."
		fmt.Fprintln(out.PlanOut(), progress.Wrap(line, "  "))
	}
}
