package deploy

import (
	"maps"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// completeChange returns an edit's change with the variables of its env file. It prints what is not generated.
func (d *Deployment) completeChange(edit shoalapi.VariableEdit, stored shoalapi.Variables) (cluster.VariableChange, error) {
	change := edit.VariableChange
	change.Set = map[string]string{}
	if edit.Import != nil {
		imported, warning, err := compose.EnvImport{Data: edit.Import, For: edit.File}.Parse(compose.Options{Stored: stored})
		if err != nil {
			return change, err
		}
		if warning != "" {
			d.progress.Warnf("%s", warning)
		}

		change.File, change.Set = imported.File, imported.Set
	}
	maps.Copy(change.Set, edit.Set)

	if edit.Import != nil || d.opts.ImportsVariables {
		if err := d.checkReplacedValues(change, stored, edit.ForPreviews); err != nil {
			return change, err
		}
	}

	for _, name := range change.Generate {
		id, _ := stored.Resolve(change.File, name) // Apply reports the error
		if _, exists := stored.Find(id); exists {
			d.progress.Printf("%s is already stored, and keeps its value.", id)
		}
	}
	return change, nil
}
