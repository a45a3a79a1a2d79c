package deploy

import (
	"context"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// completeChange returns an edit's change with the variables of its env file, and with its dependents. It prints what
// the change does beyond the obvious.
func (d *Deployment) completeChange(
	ctx context.Context,
	edit shoalapi.VariableEdit,
	stored shoalapi.Variables,
) (change cluster.VariableChange, err error) {
	change = edit.VariableChange
	change.Set = map[string]string{}
	if edit.Import != nil {
		imported, err := d.readImport(ctx, edit, stored)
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
	if err := d.checkStoredFiles(stored.VariableSet, changed, edit.OnlyStores); err != nil {
		return change, err
	}

	change.Dependents = stored.ListDependents(change, changed)
	if edit.Import != nil {
		return change, d.checkReplacedValues(stored.VariableSet, changed, edit.ForPreviews)
	}

	d.describeChange(change, stored.VariableSet)
	return change, nil
}

// readImport returns the change that stores an edit's env file, and prints its warnings.
func (d *Deployment) readImport(
	ctx context.Context,
	edit shoalapi.VariableEdit,
	stored shoalapi.Variables,
) (change cluster.VariableChange, err error) {
	project, err := d.findImportProject(ctx, stored, edit.ForPreviews)
	if err != nil {
		return change, err
	}

	in := compose.EnvImport{
		Stack: d.opts.Stack,
		Path:  d.opts.ImportPath,
		Data:  edit.Import,
		For:   edit.File,
	}
	change, warnings, err := in.Parse(project)
	if err != nil {
		return change, wrappedError{err}
	}

	for _, warning := range warnings {
		d.progress.Warnf("%s", warning)
	}
	return change, nil
}

// findImportProject returns the options with which a deploy would read an imported file: with the folder's Compose
// files, or else with those of the newest revision that was not rolled back.
func (d *Deployment) findImportProject(
	ctx context.Context,
	stored shoalapi.Variables,
	forPreviews bool,
) (compose.Options, error) {
	// The import may be meant to correct a stored list of files, so a bad list leaves the files that were found.
	opts := d.opts
	opts.Compose.Stored = stored
	_, _ = opts.Compose.UseStoredFiles()

	if number := findRevisionInForce(d.state); number > 0 && len(opts.Compose.Files) == 0 {
		revision, err := deployed.Revision(ctx, d.cli.Client(), opts.Stack, number)
		if err != nil {
			return opts.Compose, err
		}
		if revision.Variables != nil {
			opts.Compose = compose.Reread(revision)
			opts.Compose.Stored, opts.Compose.Env = stored, d.opts.Compose.Env
		}
	}

	// A preview must not get production's values through a reference.
	if forPreviews {
		opts.Compose.Preview = &shoalapi.Preview{}
	}

	reader := Deployment{opts: opts, state: d.state, current: d.current}
	reader.chooseMode()
	return reader.opts.Compose, nil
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
func (d *Deployment) checkStoredFiles(stored, changed cluster.VariableSet, onlyStores bool) error {
	had, oldErr := compose.ListStoredFiles(stored)
	has, err := compose.ListStoredFiles(changed)
	if err != nil && fmt.Sprint(oldErr) != err.Error() { // an earlier version has stored any list
		return err
	}

	if !slices.Equal(had, has) && !onlyStores && len(d.current) > 0 {
		d.progress.Warnf("the change of COMPOSE_FILE applies from the next deploy from a folder or from Git")
	}
	return nil
}

// checkReplacedValues names the stored values that an import changes, and refuses that for a protected stack. The file
// may be a colleague's, with the values for development.
func (d *Deployment) checkReplacedValues(stored, changed cluster.VariableSet, forPreviews bool) error {
	var names []string
	for _, v := range stored.Variables {
		if now, _ := changed.Find(v.VariableID); now.Value != v.Value {
			names = append(names, v.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	effect := "the file replaces the stored value of " + text.ListSome(names, maxListedVariables)
	if d.state.IsProtected && !forPreviews {
		return wrappedError{fmt.Errorf("stack %s is protected, and %s\nNothing was stored. Remove those lines, "+
			"or change each variable by itself ('shoal env set').\nGuide: shoal docs environment",
			d.opts.Stack, effect)}
	}

	d.progress.Warnf("%s", effect)
	return nil
}

// describeChange prints what is not generated, which references end, and which other variables change.
func (d *Deployment) describeChange(change cluster.VariableChange, stored cluster.VariableSet) {
	for _, name := range change.Names() {
		id, _ := stored.Resolve(change.File, name) // Apply has resolved it before
		old, exists := stored.Find(id)
		_, isSet := change.Set[name]
		switch {
		case exists && slices.Contains(change.Generate, name):
			d.progress.Printf("%s is already stored, and keeps its value.", id)
		case isSet && old.Template != nil && change.Templates[name] == nil:
			d.progress.Printf("%s no longer follows other variables.", id)
		}
	}

	var names []string
	for _, id := range change.Dependents {
		names = append(names, id.String())
	}
	if len(names) > 0 {
		d.progress.Printf("%s", progress.Wrap("This also changes "+text.ListSome(names, maxListedVariables)+".", "  "))
	}
}
