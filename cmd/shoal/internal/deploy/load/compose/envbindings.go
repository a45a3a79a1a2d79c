package compose

import (
	"errors"
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// This file finds out which variable each reference in an imported env file means.

// The origins of a value that are no env file.
const (
	originShell = "/shell"
	originShoal = "/shoal"
)

// envFileUse is a place at which a project reads an env file.
type envFileUse struct {
	envFileEntry
	user    string         // as in "service web"
	earlier []envFileEntry // the files before it in the same list
	scope   scope
}

// importedValue is a variable of an imported file.
type importedValue struct {
	// value is what a deploy from this host reads, and template what the file says.
	value, template string
	bindings        []binding
	// isPlain means that a stored template could not mean the same, so that only the value is stored.
	isPlain bool
}

// binding is the meaning of a name in a value.
type binding struct {
	cluster.VariableReference
	// origin is the env file that supplies the value, another origin, or "" if the name is unset.
	origin string
	// isInShell means that a deploy from this host takes the value from the shell, whatever the files say.
	isInShell bool
}

// readAsDotEnv returns the file's variables as placeholders get them, and makes it the project's .env. isAlsoEntry
// leaves the warnings to the reading for a service.
func (im *importer) readAsDotEnv(isAlsoEntry bool) (map[string]importedValue, error) {
	// Its references mean its own values, not those that they replace.
	im.dotEnv, im.invalidEnv, im.scope = nil, nil, scope{}
	im.Stored.Variables = slices.DeleteFunc(slices.Clone(im.Stored.Variables), func(v cluster.Variable) bool {
		_, isReplaced := im.written[v.Name]
		return isReplaced && v.File == cluster.DotEnv
	})

	vars := map[string]string{}
	warning, err := im.parseEnv(im.name, im.content, vars)
	if err != nil {
		return nil, err
	}
	if !isAlsoEntry {
		im.warn("%s", warning)
	}

	values := im.bindAll(envFileUse{}, nil, vars)
	im.dotEnv = vars
	return values, nil
}

// readAsEntry returns the file's variables as one `env_file` entry gets them.
func (im *importer) readAsEntry(use envFileUse) (map[string]importedValue, error) {
	im.scope = use.scope
	before := map[string]string{}
	for _, entry := range use.earlier {
		// What a missing file lacks shows as an unset reference.
		_, err := im.loadEnvFile(entry.path, entry.isRaw, nil, before)
		if _, isInvalid := errors.AsType[*envError](err); isInvalid {
			return nil, err
		}
	}

	if !use.isRaw {
		vars := maps.Clone(before)
		if warning, err := im.parseEnv(im.name, im.content, vars); err == nil {
			im.warn("%s", warning)
			return im.bindEntry(use, before, vars), nil
		}
	}

	// The deploy takes each line literally, or fails.
	warning, err := im.parseEnvFile(im.name, im.content, use.isRaw, nil, before)
	if err != nil {
		return nil, err
	}

	im.warn("%s", warning)
	return im.readLiterally()
}

// bindEntry is bindAll for a service's file. It warns as a deploy does of the values that Compose's syntax changes,
// except for their references, which are checked one by one.
func (im *importer) bindEntry(use envFileUse, before, vars map[string]string) map[string]importedValue {
	values := im.bindAll(use, before, vars)
	referring := map[string]any{}
	for name, v := range values {
		if len(v.bindings) > 0 {
			referring[name] = nil
		}
	}

	warning, _ := im.parseEnvFile(im.name, im.content, false, referring, maps.Clone(before)) // it has been parsed
	im.warn("%s", warning)
	return values
}

// readLiterally returns the variables of a raw file. There, only a line without a value refers to something: the shell.
func (im *importer) readLiterally() (map[string]importedValue, error) {
	vars, withoutShell := map[string]string{}, map[string]string{}
	if err := im.parseRawEnv(im.name, im.content, vars); err != nil {
		return nil, err
	}
	_ = newAdapter(Options{}, "").parseRawEnv(im.name, im.content, withoutShell) // it has been parsed

	values := map[string]importedValue{}
	for name, value := range vars {
		v := importedValue{value: value, isPlain: true}
		if written, exists := withoutShell[name]; !exists || written != value {
			v.bindings = []binding{{VariableReference: cluster.VariableReference{Name: name}, isInShell: true}}
		}
		values[name] = v
	}
	return values, nil
}

// bindAll returns the file's own variables. vars is what the deploy's reader has made of before and the file.
func (im *importer) bindAll(use envFileUse, before, vars map[string]string) map[string]importedValue {
	values := map[string]importedValue{}
	for name, w := range im.written {
		value, isSet := vars[name]
		if !isSet { // a line with only a name, which is unset
			continue
		}

		v := importedValue{value: value, template: w.template}
		for _, reference := range listReferences(w.template) {
			b, isFinal := im.bind(reference, w, use, before)
			v.bindings = append(v.bindings, b)
			v.isPlain = v.isPlain || !isFinal
		}

		// The swarm has its own, simpler interpolation. It must arrive at the reader's value from the reader's inputs.
		expanded, _, err := cluster.Interpolate(w.template, func(reference string) (string, bool) {
			if value, isSet := im.lookup(reference); isSet {
				return value, true
			}

			known := before
			if im.isSetBefore(reference, w) {
				known = vars
			}
			value, isSet := known[reference]
			return value, isSet
		})
		v.isPlain = v.isPlain || err != nil || expanded != value
		values[name] = v
	}
	return values
}

// isSetBefore reports whether the file sets a name before it sets w.
func (im *importer) isSetBefore(name string, w writtenVariable) bool {
	other, exists := im.written[name]
	return exists && other.first < w.last
}

// bind returns what a name means in the value of w. It searches as the deploy's reader does, but asks the shell last:
// one person's shell must not override a file for everybody. isFinal is false if the name means a value that a later
// line replaces.
func (im *importer) bind(name string, w writtenVariable, use envFileUse, before map[string]string) (
	b binding,
	isFinal bool,
) {
	b.Name = name
	own, isOwn := im.written[name]
	fromShell, isInShell := im.Env[name]
	b.isInShell = isInShell
	if isInShell && name == envProjectName { // see [Options.SetProjectName]
		b.Fallback, b.origin = &fromShell, originShoal
		return b, true
	}

	// search adds a file to those in which the swarm looks, and reports whether the reader finds the name there.
	search := func(file, value string, isSet bool) bool {
		if !slices.Contains(b.Files, file) {
			b.Files = append(b.Files, file)
		}

		_, isStored := im.Stored.Find(cluster.VariableID{File: file, Name: name})
		isImported := file == im.file && isOwn
		if isSet && !isStored && !isImported {
			b.Fallback = &value
		}
		if isSet || isStored {
			b.origin = file
		}
		return b.origin != ""
	}

	// A line of .env does not see itself or a later line, unless a service reads the file a second time.
	value, isSet := im.dotEnv[name]
	if im.file == cluster.DotEnv && isOwn {
		if isSet {
			return b, search(im.file, value, true) && own.last < w.last
		}
	} else if search(cluster.DotEnv, value, isSet) {
		return b, true
	}

	if value, isSet := im.scope.vars[name]; isSet && search(im.inputs.included[name], value, true) {
		return b, true
	}
	if im.isSetBefore(name, w) && search(im.file, "", true) {
		return b, own.last < w.last
	}
	for _, entry := range slices.Backward(use.earlier) {
		file := im.storedPath(entry.path)
		if file != im.file && search(file, before[name], slices.Contains(im.inputs.entries[file], name)) {
			return b, true
		}
	}

	if value, isSet := im.lookup(name); isSet {
		b.Fallback, b.origin = &value, originShell
		if !isInShell {
			b.origin = originShoal
		}
	}
	return b, true
}

// mergeValues narrows the references in values to those that mean the same in others, for the given names. It lists
// the names whose values differ, or returns "".
func mergeValues(values, others map[string]importedValue, names []string) string {
	var differing []string
	for _, name := range names {
		v, isSet := values[name]
		other, isSetInOthers := others[name]
		if isSet != isSetInOthers || v.value != other.value {
			differing = append(differing, name)
		} else if isSet {
			values[name] = v.narrowTo(other)
		}
	}

	if len(differing) == 0 {
		return ""
	}
	return listNames(differing)
}

// narrowTo returns v with only the files that another reading of the same line searches too.
func (v importedValue) narrowTo(other importedValue) importedValue {
	hasSameOrigin := func(a, b binding) bool { return a.origin == b.origin }
	if other.isPlain || !slices.EqualFunc(v.bindings, other.bindings, hasSameOrigin) {
		v.isPlain = true
		return v
	}

	for i, b := range other.bindings {
		isMissing := func(file string) bool { return !slices.Contains(b.Files, file) }
		v.bindings[i].Files = slices.DeleteFunc(v.bindings[i].Files, isMissing)
	}
	return v
}

// makeTemplate returns what the swarm stores beside the value, or nil if no stored variable can change the value.
func (v importedValue) makeTemplate() *cluster.VariableTemplate {
	if v.isPlain || !slices.ContainsFunc(v.bindings, func(b binding) bool { return len(b.Files) > 0 }) {
		return nil
	}

	template := &cluster.VariableTemplate{Text: v.template}
	for _, b := range v.bindings {
		if len(b.Files) == 0 {
			b.Files = nil // as after a round trip through JSON
		}
		template.References = append(template.References, b.VariableReference)
	}
	return template
}
