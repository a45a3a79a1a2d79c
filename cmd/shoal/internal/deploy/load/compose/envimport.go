package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// This file turns an env file into stored variables that mean the same.
// See docs/internals/design/variables-and-secrets.md.

const (
	// maxListedNames is how many variables a message lists.
	maxListedNames = 10
	// maxDefaults limits the references with a default in one value. Compose's parser takes quadratic time for them.
	maxDefaults = 200
)

// EnvImport is an env file whose variables are to be stored for a stack.
type EnvImport struct {
	Stack string
	// Path is where the file was read from, or "" if it is not on this host.
	Path string
	Data []byte
	// For, if set, is the [cluster.VariableID.File] that the user has asked for.
	For string
}

// importer holds one env file while it is read in each way in which a deploy reads it.
type importer struct {
	*adapter
	// file is the [cluster.VariableID.File], and name how messages refer to the file.
	file, name, content string
	written             map[string]writtenVariable
	warnings            []string
}

// Parse returns the change that stores what a deploy of the project reads from the file. A file that is an `env_file`
// entry is stored under that path, and any other as .env. project may have no files. No message quotes a value.
func (in EnvImport) Parse(project Options) (change cluster.VariableChange, warnings []string, err error) {
	im := &importer{adapter: newAdapter(project, ""), content: decodeEnvFile(in.Data)}
	im.written, _ = readTemplates(im.content) // the deploy's reader decides whether the file must have that syntax
	if err := checkImportLimits(im.written); err != nil {
		return change, nil, err
	}

	if len(project.Files) > 0 {
		im.adapter, err = readFiles(project)
		if err != nil {
			return change, nil, err
		}
	}

	im.file = cmp.Or(in.For, im.findEntryFor(in.Path), cluster.DotEnv)
	im.name = cmp.Or(in.Path, im.file)
	values, err := im.readForAllUses()
	if err := cmp.Or(im.checkReferencesToDotEnv(), err); err != nil {
		return change, nil, err
	}

	if err := im.checkPlainValues(values); err != nil {
		return change, nil, err
	}

	change, err = im.makeChange(values, project.Stored.VariableSet)
	if err != nil {
		return change, nil, err
	}

	im.warnOfKeptVariables(change, project.Stored.VariableSet)
	im.warnOfLostReferences(values)
	im.warnOfChangedValues(values, change)
	im.warnOfSettings(in, change, project)
	return change, im.warnings, nil
}

// checkImportLimits refuses a file that cannot be stored, before any time goes into its references.
func checkImportLimits(written map[string]writtenVariable) error {
	size := 0
	for name, w := range written {
		size += len(name) + len(w.template) - strings.Count(w.template, "$$")
	}
	if err := cluster.CheckVariableLimits(len(written), size); err != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(written)) {
		if len(referenceWithOperator.FindAllString(written[name].template, maxDefaults+1)) > maxDefaults {
			return fmt.Errorf("the value of %.40s has more than %d references with a default: "+
				"move it into a config", name, maxDefaults)
		}
	}
	return nil
}

// checkReferencesToDotEnv refuses a file that refers to a variable of an invalid .env, and so would be stored without
// that value.
func (im *importer) checkReferencesToDotEnv() error {
	if im.invalidEnv == nil {
		return nil
	}

	for _, w := range im.written {
		if slices.ContainsFunc(listReferences(w.template), func(name string) bool {
			return slices.Contains(im.invalidEnv.missed, name)
		}) {
			return im.invalidEnv.err
		}
	}
	return nil
}

// findEntryFor returns the stored path of a file of this host if the project names it in `env_file`, or else "".
func (im *importer) findEntryFor(path string) string {
	if path == "" || im.bundle != nil {
		return ""
	}

	absolute, _ := filepath.Abs(strings.TrimSuffix(path, previewSuffix)) // it has just been read
	if file := im.storedPath(absolute); len(im.listUses(file)) > 0 {
		return file
	}
	return ""
}

// listUses returns the places at which the project reads a file. It also works if variables are missing.
func (a *adapter) listUses(file string) (uses []envFileUse) {
	for _, use := range a.inputs.includeUses {
		if a.storedPath(use.path) == file {
			uses = append(uses, use)
		}
	}

	for _, service := range slices.Sorted(maps.Keys(mappingAt(a.resolved, "services"))) {
		entries := a.listEnvFiles(mappingAt(a.resolved, "services", service))
		for i, entry := range entries {
			if a.storedPath(entry.path) == file {
				uses = append(uses, envFileUse{envFileEntry: entry, user: "service " + service, earlier: entries[:i]})
			}
		}
	}
	return uses
}

// readForAllUses returns the file's variables. The swarm has one value for each, so all uses must agree on it.
func (im *importer) readForAllUses() (map[string]importedValue, error) {
	uses := im.listUses(im.file)
	var placeholders map[string]importedValue
	if im.file == cluster.DotEnv {
		var err error
		placeholders, err = im.readAsDotEnv(len(uses) > 0)
		if len(uses) == 0 {
			return placeholders, err
		}
	}
	if len(uses) == 0 { // the user has chosen the entry, and the project is unknown or does not have it yet
		uses = []envFileUse{{}}
	}

	values, err := im.readAsEntry(uses[0])
	if err != nil {
		return nil, err
	}

	for _, use := range uses[1:] {
		others, err := im.readAsEntry(use)
		if err != nil {
			return nil, err
		}

		names := slices.AppendSeq(slices.Collect(maps.Keys(values)), maps.Keys(others))
		if differing := mergeValues(values, others, names); differing != "" {
			return nil, fmt.Errorf("%s and %s get different values for %s from %s, and the swarm stores only one: "+
				"give each its own file", uses[0].user, use.user, differing, im.name)
		}
	}

	if im.file == cluster.DotEnv {
		if differing := mergeValues(values, placeholders, im.listPlaceholders()); differing != "" {
			return nil, fmt.Errorf("%s and the placeholders get different values for %s from %s, and the swarm "+
				"stores only one: give %[1]s its own file", uses[0].user, differing, im.name)
		}
		dropReferencesToPlaceholders(values, placeholders)
	}
	return values, nil
}

// dropReferencesToPlaceholders makes some values of a .env that a service reads too plain. Their references mean the
// file as it was read for placeholders, which the swarm does not store where the service reads something else.
func dropReferencesToPlaceholders(values, placeholders map[string]importedValue) {
	differs := func(b binding) bool {
		return b.origin == cluster.DotEnv && values[b.Name].value != placeholders[b.Name].value
	}
	for name, v := range values {
		v.isPlain = v.isPlain || slices.ContainsFunc(v.bindings, differs)
		values[name] = v
	}
}

// listPlaceholders returns the names that the project looks up in .env.
func (im *importer) listPlaceholders() []string {
	im.buildStack("import") // this looks up the entries of `environment` that have no value

	names := slices.Concat(im.listContentVariables(), settingNames)
	for _, v := range im.listInputVariables() {
		names = append(names, v.Name)
	}
	for file, content := range im.inputs.texts {
		if strings.TrimSuffix(file, previewSuffix) != cluster.DotEnv {
			names = append(names, listReferences(content)...)
		}
	}
	return names
}

// checkPlainValues refuses to copy an operator's variable into a value, which would then count as the importer's own.
func (im *importer) checkPlainValues(values map[string]importedValue) error {
	for _, cause := range im.Stored.Unaccepted {
		shaped := im.listShapedBy(cluster.Unaccepted{cause})
		isShaped := func(b binding) bool {
			id := cluster.VariableID{File: b.origin, Name: b.Name}
			_, isInFile := im.written[b.Name]
			return slices.Contains(shaped, id) && (!isInFile || b.origin != im.file)
		}

		for _, name := range slices.Sorted(maps.Keys(values)) {
			if values[name].isPlain && slices.ContainsFunc(values[name].bindings, isShaped) {
				return fmt.Errorf("%s would be stored as plain text, with an operator's value in it:\n%s",
					name, cause.Describe("STACK"))
			}
		}
	}
	return nil
}

// makeChange returns the change that stores the values. Its Set has what the swarm will make of the templates.
func (im *importer) makeChange(values map[string]importedValue, s cluster.VariableSet) (cluster.VariableChange, error) {
	change := cluster.VariableChange{
		File:      im.file,
		Set:       map[string]string{},
		Templates: map[string]*cluster.VariableTemplate{},
	}

	isUTF8 := utf8.ValidString(im.content)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		v := values[name]
		if !isUTF8 && strings.ContainsRune(v.value, utf8.RuneError) {
			return change, fmt.Errorf("file %s: the value of %s is not UTF-8: save the file as UTF-8", im.name, name)
		}

		change.Set[name] = v.value
		if template := v.makeTemplate(); template != nil {
			change.Templates[name] = template
		}
	}

	next, err := s.Apply(change, "", time.Time{})
	for name := range change.Templates {
		v, _ := next.Find(cluster.VariableID{File: im.file, Name: name})
		change.Set[name] = v.Value
	}
	return change, err
}

func (im *importer) warn(format string, args ...any) {
	if warning := fmt.Sprintf(format, args...); warning != "" && !slices.Contains(im.warnings, warning) {
		im.warnings = append(im.warnings, warning)
	}
}

// warnOfKeptVariables names the stored variables that the file lacks. Its user may have removed them on purpose.
func (im *importer) warnOfKeptVariables(change cluster.VariableChange, stored cluster.VariableSet) {
	var kept []string
	for _, v := range stored.Variables {
		if _, isSet := change.Set[v.Name]; v.File == im.file && !isSet {
			kept = append(kept, v.Name)
		}
	}

	if len(kept) > 0 {
		im.warn("the swarm still stores %s, which %s does not set: to remove a variable, use 'shoal env rm'",
			listNames(kept), im.name)
	}
}

// warnOfLostReferences names what the stored values take from outside the swarm, and the values that follow nothing.
func (im *importer) warnOfLostReferences(values map[string]importedValue) {
	var plain []string
	taken := map[string][]string{} // names by their origin
	for name, v := range values {
		isSetTwice := im.written[name].first < im.written[name].last
		for _, b := range v.bindings {
			switch {
			case b.Name == envProjectName && b.isInShell && im.Preview == nil: // a stack keeps its name
			case v.isPlain && b.isInShell: // a plain value is what the deploy has read
				taken[originShell] = append(taken[originShell], b.Name)
			case v.isPlain && (b.Name != name || isSetTwice):
				plain = append(plain, name)
			case !v.isPlain && b.Fallback != nil:
				taken[b.origin] = append(taken[b.origin], b.Name)
			}
		}
	}

	for _, origin := range slices.Sorted(maps.Keys(taken)) {
		switch names := listNames(taken[origin]); origin {
		case originShell:
			im.warn("%s takes %s from your shell, and every deploy will get today's value", im.name, names)
		case originShoal:
			im.warn("%s refers to %s, which Shoal sets for each deploy, and is stored with today's value: "+
				"use the placeholder in the Compose file instead", im.name, names)
		default:
			im.warn("%s takes %s from %s, and keeps today's value until you import that file too",
				im.name, names, origin)
		}
	}

	if len(plain) > 0 {
		im.warn("the value of %s is stored as plain text, and will not follow the variables that it refers to",
			listNames(plain))
	}
}

// warnOfChangedValues names the variables for which the swarm gets another value than a deploy from here has read.
func (im *importer) warnOfChangedValues(values map[string]importedValue, change cluster.VariableChange) {
	var changed, overridden []string
	for name, v := range values {
		if change.Set[name] == v.value {
			continue
		}

		changed = append(changed, name)
		for _, b := range v.bindings {
			if b.isInShell && b.Fallback == nil {
				overridden = append(overridden, b.Name)
			}
		}
	}

	switch {
	case len(overridden) > 0:
		im.warn("a stored value does not use %s from your shell, so the next deploy changes %s",
			listNames(overridden), listNames(changed))
	case len(changed) > 0:
		im.warn("a stored value uses only what the swarm stores, so the next deploy changes %s", listNames(changed))
	}
}

// warnOfSettings says what a project still needs its local .env for.
func (im *importer) warnOfSettings(in EnvImport, change cluster.VariableChange, project Options) {
	if im.file != cluster.DotEnv {
		if slices.Contains(im.listPlaceholderFiles(), im.file) {
			im.warn("%s also fills in placeholders: import it again with --for .env", im.name)
		}
		return
	}

	cause := envProjectName
	if change.Set[cause] == "" {
		cause = envFile
	}
	if change.Set[cause] != "" && !project.findsNameWithoutVariables(in.Stack, cause == envFile) {
		im.warn("Shoal needs a stack's name before it can read the stored %s: "+
			"without %s, add -p %s to each command, or write `name: %[3]s` into compose.yaml", cause, im.name, in.Stack)
	}
}

// listNames returns distinct names as part of a sentence.
func listNames(names []string) string {
	return text.ListSome(slices.Compact(slices.Sorted(slices.Values(names))), maxListedNames)
}
