package compose

import (
	"cmp"
	"maps"
	"path/filepath"
	"regexp"
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// inputLog records the variables and env files that the Compose files use.
type inputLog struct {
	references []variableReference
	// texts holds the env files that exist, and entries the names that each `env_file` entry sets. The keys are from
	// [adapter.storedPath].
	texts   map[string]string
	entries map[string][]string
	// included gives the env file of an included project for each name that it sets.
	included map[string]string
	// includeUses lists the env files of included projects, as they are read.
	includeUses []envFileUse
}

func newInputLog() inputLog {
	return inputLog{texts: map[string]string{}, entries: map[string][]string{}, included: map[string]string{}}
}

// variableReference is one use of a variable.
type variableReference struct {
	cluster.InputVariable
	path []string // in the Compose file
}

var (
	// anyReference matches $$ and the start of every reference.
	anyReference = regexp.MustCompile(`(?i)\$\$|\$\{?([_a-z]\w*)(:?[-+])?`)
	// referenceWithOperator matches the start of ${A:-default} and its relatives.
	referenceWithOperator = regexp.MustCompile(`\$\{\w+:?[-+?]`)
)

// noteReferences records the variables in a text. found is what its substitution has reported.
func (a *adapter) noteReferences(text string, found []finding, path []string) {
	for _, m := range anyReference.FindAllStringSubmatch(text, -1) {
		name, hasDefault := m[1], m[2] != ""
		if name == "" {
			continue
		}

		// In ${A:-$B}, an unset B is only missing if A is unset too.
		if _, isSet := a.lookup(name); !isSet {
			hasDefault = !slices.ContainsFunc(found, func(f finding) bool { return f.variable == name })
		}
		a.noteVariable(name, hasDefault, slices.Clone(path)...)
	}
}

// noteVariable records one use of a variable.
func (a *adapter) noteVariable(name string, hasDefault bool, path ...string) {
	value, source := a.findVariable(name)
	stored, isStored := a.findStored(name)
	v := cluster.InputVariable{
		Name:            name,
		Source:          source,
		IsEmpty:         source != cluster.InputUnset && value == "",
		HasDefault:      hasDefault,
		OverridesStored: isStored && value != stored,
	}
	a.inputs.references = append(a.inputs.references, variableReference{v, path})
}

// lookupArg returns and records the variable for a build argument without a value.
func (r buildReader) lookupArg(name string) (string, bool) {
	r.noteVariable(name, true, "services", r.build.Service, "build")
	return r.lookup(name)
}

// UsesVariable reports whether a variable is part of the build section.
func (b *Build) UsesVariable(name string) bool {
	return slices.ContainsFunc(b.adapter.inputs.references, func(ref variableReference) bool {
		if ref.Name != name || len(ref.path) < 3 || ref.path[0] != "services" || ref.path[2] != "build" {
			return false
		}

		// A section of a service that the stack does not have has been inherited with `extends`.
		return ref.path[1] == b.Service || !slices.Contains(b.adapter.serviceNames(), ref.path[1])
	})
}

// listInputVariables returns the variables that the deployed parts of the files use, sorted by name. It leaves out the
// variables that Shoal sets itself.
func (a *adapter) listInputVariables() []cluster.InputVariable {
	byName := map[string]cluster.InputVariable{}
	for _, ref := range a.inputs.references {
		if a.isAutomatic(ref.Name) {
			continue
		}

		v := ref.InputVariable
		if earlier, ok := byName[v.Name]; ok {
			v.HasDefault = v.HasDefault && earlier.HasDefault
			v.Source = cmp.Or(earlier.Source, v.Source) // an included project may have a value of its own
		}
		byName[v.Name] = v
	}

	return slices.SortedFunc(maps.Values(byName), func(x, y cluster.InputVariable) int {
		return cmp.Compare(x.Name, y.Name)
	})
}

// isAutomatic reports whether Shoal sets a variable itself.
func (a *adapter) isAutomatic(name string) bool {
	return name == envCommit || (name == envProjectName && a.IsComposeMode)
}

// listMissingVariables returns the sorted names that have neither a value nor a default.
func (a *adapter) listMissingVariables() (names []string) {
	for _, v := range a.listInputVariables() {
		if v.Source == cluster.InputUnset && !v.HasDefault {
			names = append(names, v.Name)
		}
	}

	// A missing placeholder ends the loading before the secrets and configs are read.
	for _, name := range a.listContentVariables() {
		if _, isSet := a.lookup(name); !isSet && a.inputs.included[name] == "" {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// listContentVariables returns the variables that secrets and configs name with `environment`.
func (a *adapter) listContentVariables() (names []string) {
	for _, section := range []string{"secrets", "configs"} {
		for _, object := range slices.Sorted(maps.Keys(mappingAt(a.resolved, section))) {
			name, ok := mappingAt(a.resolved, section, object)["environment"].(string)
			isWithheld := section == "secrets" && a.withholds(object)
			if ok && !isWithheld {
				names = append(names, name)
			}
		}
	}
	return names
}

// isIncludedEnvFile reports whether a file supplies the placeholders of an included project.
func (a *adapter) isIncludedEnvFile(file string) bool {
	return slices.Contains(slices.Collect(maps.Values(a.inputs.included)), file)
}

// listPlaceholderFiles returns the paths of .env, or of the files that replace it.
func (a *adapter) listPlaceholderFiles() (files []string) {
	if a.EnvFiles == nil {
		return []string{cluster.DotEnv}
	}

	for _, name := range a.EnvFiles {
		files = append(files, a.storedPath(a.givenPath(name)))
	}
	return files
}

// givenPath returns the path under which a file of --env-file is read.
func (a *adapter) givenPath(name string) string {
	if a.bundle != nil {
		return name
	}

	path, _ := filepath.Abs(name) // without a working directory, reading it fails
	return path
}

// Inputs returns the names of the variables and env files that the stack was made from.
func (s *Stack) Inputs() cluster.Inputs {
	a := s.adapter
	inputs := cluster.Inputs{Variables: a.listInputVariables()}
	for _, file := range a.listPlaceholderFiles() {
		if _, exists := a.inputs.texts[file]; exists {
			inputs.EnvFiles = append(inputs.EnvFiles, cluster.InputFile{Path: file})
		}
	}

	for _, file := range slices.Sorted(maps.Keys(a.inputs.entries)) {
		if !a.isIncludedEnvFile(file) {
			entry := cluster.InputFile{Path: file, IsForServices: true, Names: a.inputs.entries[file]}
			inputs.EnvFiles = append(inputs.EnvFiles, entry)
		}
	}
	return inputs
}

// ConfidentialVariables returns the stored variables, and the placeholders whose values come from an env file.
func (s *Stack) ConfidentialVariables() []cluster.Variable {
	all := slices.Clone(s.adapter.Stored.Variables)
	for _, v := range s.adapter.listInputVariables() {
		if value, source := s.adapter.findVariable(v.Name); source == cluster.InputFromFile {
			all = append(all, cluster.Variable{VariableID: cluster.VariableID{Name: v.Name}, Value: value})
		}
	}
	return all
}

// VariableUse returns what [Reread] needs. With isCommit the env files come from Git, and are kept like Compose files.
func (s *Stack) VariableUse(isCommit bool) cluster.VariableUse {
	a := s.adapter
	use := cluster.VariableUse{Profiles: a.Profiles, EnvFiles: slices.Sorted(maps.Keys(a.inputs.entries))}
	add := func(id cluster.VariableID, isOverridden bool) {
		if _, isStored := a.Stored.Find(id); isStored && !isOverridden {
			use.Stored = append(use.Stored, id)
		} else if isCommit {
			use.Unset = append(use.Unset, id.Name) // the swarm may get a value for it later
		} else {
			use.Local = append(use.Local, id)
		}
	}

	for _, v := range a.listInputVariables() {
		id := cluster.VariableID{File: cluster.DotEnv, Name: v.Name}
		if _, isSet := a.lookup(v.Name); isSet {
			add(id, v.OverridesStored)
		} else {
			use.Unset = append(use.Unset, v.Name) // the env file of an included project is among the entries
		}
	}
	for _, file := range use.EnvFiles {
		for _, name := range a.inputs.entries[file] {
			add(cluster.VariableID{File: file, Name: name}, false)
		}
	}

	for _, name := range a.listContentVariables() {
		value, isSet := a.lookup(name)
		if stored, _ := a.findStored(name); isSet {
			add(cluster.VariableID{File: cluster.DotEnv, Name: name}, value != stored)
		} else {
			use.Unset = append(use.Unset, name)
		}
	}

	use.Stored, use.Images = a.Stored.WithSources(use.Stored), s.listImageVariables(isCommit)
	slices.Sort(use.Unset)
	use.Unset = slices.Compact(use.Unset)
	for _, ids := range []*[]cluster.VariableID{&use.Stored, &use.Local} {
		slices.SortFunc(*ids, cluster.VariableID.Compare)
		*ids = slices.Compact(*ids)
	}

	if profiles, source := a.findVariable("COMPOSE_PROFILES"); profiles != "" && source != cluster.InputFromSwarm {
		use.Profiles = slices.Compact(slices.Sorted(slices.Values(append(splitProfiles(profiles), a.Profiles...))))
	}
	if slices.ContainsFunc(a.inputs.references, func(ref variableReference) bool { return ref.Name == envCommit }) {
		use.CommitID, _ = a.lookup(envCommit)
		use.Unset = append(use.Unset, envCommit)
	}

	if isCommit {
		for _, file := range slices.Sorted(maps.Keys(a.inputs.texts)) {
			use.Committed = append(use.Committed, File{Name: file, Text: a.inputs.texts[file]})
		}
		if a.EnvFiles != nil {
			use.GivenFiles = a.listPlaceholderFiles()
		}
	}
	return use
}
