package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// variableEditor turns a user's edit into a change of a stack's stored variables.
type variableEditor struct {
	session
	opts   Options
	before deployed.Stack
}

// completeChange returns an edit's change with the variables of its env file, and with its dependents. It prints what
// the change does beyond the obvious.
func (e variableEditor) completeChange(
	ctx context.Context,
	edit shoalapi.VariableEdit,
	stored shoalapi.Variables,
) (change cluster.VariableChange, err error) {
	change = edit.VariableChange
	change.Set = map[string]string{}
	if edit.Import != nil {
		imported, err := e.readImport(ctx, edit, stored)
		if err != nil {
			return change, err
		}
		change.File, change.Set, change.Templates = imported.File, imported.Set, imported.Templates
	}
	for name, value := range edit.Set {
		change.Set[name] = value
		if edit.Import != nil {
			delete(change.Templates, name)
		}
	}

	changed, err := stored.Apply(stored.Unaccepted.SkipRemoved(change), "", time.Time{})
	if err != nil {
		return change, err
	}
	if err := e.checkStoredFiles(stored.VariableSet, changed, edit.OnlyStores); err != nil {
		return change, err
	}

	change.Dependents = stored.ListDependents(change, changed)
	if edit.Import != nil {
		return change, e.checkReplacedValues(stored.VariableSet, changed, edit.ForPreviews)
	}

	e.describeChange(change, stored.VariableSet)
	return change, nil
}

// readImport returns the change that stores an edit's env file, and prints its warnings.
func (e variableEditor) readImport(
	ctx context.Context,
	edit shoalapi.VariableEdit,
	stored shoalapi.Variables,
) (change cluster.VariableChange, err error) {
	project, err := e.findImportProject(ctx, stored, edit.ForPreviews)
	if err != nil {
		return change, err
	}

	in := compose.EnvImport{
		Stack: e.opts.Stack,
		Path:  e.opts.ImportPath,
		Data:  edit.Import,
		For:   edit.File,
	}
	change, warnings, err := in.Parse(project)
	if err != nil {
		return change, output.WrapError(err)
	}

	for _, warning := range warnings {
		e.out.Warnf("%s", warning)
	}
	return change, nil
}

// findImportProject returns the options with which a deploy would read an imported file: with the folder's Compose
// files, or else with those of the newest revision that was not rolled back.
func (e variableEditor) findImportProject(
	ctx context.Context,
	stored shoalapi.Variables,
	forPreviews bool,
) (compose.Options, error) {
	// The import may be meant to correct a stored list of files, so a bad list leaves the files that were found.
	opts := e.opts
	opts.Compose.Stored = stored
	_, _ = opts.Compose.UseStoredFiles()

	if number := findRevisionInForce(e.before.State); number > 0 && len(opts.Compose.Files) == 0 {
		revision, err := deployed.Revision(ctx, e.cli.Client(), opts.Stack, number)
		if err != nil {
			return opts.Compose, err
		}
		if revision.Variables != nil {
			opts.Compose = compose.Reread(revision)
			opts.Compose.Stored, opts.Compose.Env = stored, e.opts.Compose.Env
		}
	}

	// A preview must not get production's values through a reference.
	if forPreviews {
		opts.Compose.Preview = &shoalapi.Preview{}
	}

	return chooseMode(opts, e.before).Compose, nil
}

// findRevisionInForce returns the number of the newest revision that was not rolled back automatically, or 0.
func findRevisionInForce(stack shoalapi.Stack) int {
	for _, r := range slices.Backward(stack.Revisions) {
		if !r.WentBack {
			return r.Number
		}
	}
	return 0
}

// checkStoredFiles refuses a change to a COMPOSE_FILE that no deploy would accept. It also says that a redeploy of the
// live revision does not use the new list.
func (e variableEditor) checkStoredFiles(stored, changed cluster.VariableSet, onlyStores bool) error {
	had, oldErr := compose.ListStoredFiles(stored)
	has, err := compose.ListStoredFiles(changed)
	if err != nil && fmt.Sprint(oldErr) != err.Error() { // an earlier version has stored any list
		return err
	}

	if !slices.Equal(had, has) && !onlyStores && len(e.before.Services) > 0 {
		e.out.Warnf("the change of COMPOSE_FILE applies from the next deploy from a folder or from Git")
	}
	return nil
}

// checkReplacedValues names the stored values that an import changes, and refuses that for a protected stack. The file
// may be a colleague's, with the values for development.
func (e variableEditor) checkReplacedValues(stored, changed cluster.VariableSet, forPreviews bool) error {
	var names []string
	for _, v := range stored.Variables {
		if now, _ := changed.Find(v.VariableID); now.Value != v.Value {
			names = append(names, v.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	effect := "the file replaces the stored value of " + text.ListSome(names, output.MaxListedVariables)
	if e.before.State.IsProtected && !forPreviews {
		return output.WrapError(fmt.Errorf("stack %s is protected, and %s\nNothing was stored. Remove those lines, "+
			"or change each variable by itself ('shoal env set').\nGuide: shoal docs environment",
			e.opts.Stack, effect))
	}

	e.out.Warnf("%s", effect)
	return nil
}

// describeChange prints what is not generated, which references end, and which other variables change.
func (e variableEditor) describeChange(change cluster.VariableChange, stored cluster.VariableSet) {
	for _, name := range change.Names() {
		id, _ := stored.Resolve(change.File, name) // Apply has resolved it before
		old, exists := stored.Find(id)
		_, isSet := change.Set[name]
		switch {
		case exists && slices.Contains(change.Generate, name):
			e.out.Printf("%s is already stored, and keeps its value.", id)
		case isSet && old.Template != nil && change.Templates[name] == nil:
			e.out.Printf("%s no longer follows other variables.", id)
		}
	}

	var names []string
	for _, id := range change.Dependents {
		names = append(names, id.String())
	}
	if len(names) > 0 {
		e.out.Printf("%s", progress.Wrap("This also changes "+text.ListSome(names, output.MaxListedVariables)+".", "  "))
	}
}

func (e variableEditor) storeVariables(ctx context.Context, store VariableStore, change cluster.VariableChange) error {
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
	e.out.Printf("%s", progress.Wrap(line, "  "))
	return nil
}

// findLiveRevision returns the number of the last revision that went live, or 0. It refuses to undo a deploy that is
// still rolling out, unless that differs only in its variables: the user may be correcting a value.
func (e variableEditor) findLiveRevision(ctx context.Context) (number int, err error) {
	for _, r := range e.before.State.Revisions {
		if r.WasLive {
			number = r.Number
		}
	}

	latest := deployed.Latest(e.before.State)
	if number == 0 || latest.Number == number || latest.State.HasEnded() {
		return number, nil
	}

	live, liveErr := deployed.Revision(ctx, e.cli.Client(), e.opts.Stack, number)
	rolling, err := deployed.Revision(ctx, e.cli.Client(), e.opts.Stack, latest.Number)
	if err := cmp.Or(liveErr, err); err != nil || hasSameSources(live, rolling) {
		return number, err
	}

	return 0, fmt.Errorf("revision %d of stack %s is still rolling out, so nothing was stored:\n"+
		"wait for it, or add --no-deploy", latest.Number, e.opts.Stack)
}
