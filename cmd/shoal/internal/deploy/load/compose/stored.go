package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// This file merges the variables that the swarm stores with those of the client.
// See docs/internals/design/variables-and-secrets.md.

// findStored returns the stored value for a placeholder.
func (a *adapter) findStored(name string) (string, bool) {
	v, ok := a.Stored.Find(cluster.VariableID{File: cluster.DotEnv, Name: name})
	return v.Value, ok
}

// hasGivenEnvFiles reports whether the user has chosen the env files, which then take precedence over the swarm.
// [FindProject] also lists a .env that names the Compose files.
func (a *adapter) hasGivenEnvFiles() bool {
	isImplied := slices.Contains(a.EnvFiles, cluster.DotEnv) && a.dotEnv[envFile] != ""
	return a.EnvFiles != nil && !isImplied
}

// storedPath returns the [cluster.VariableID.File] of a path that is absolute, or starts at the first file's folder.
func (a *adapter) storedPath(path string) string { return filepath.ToSlash(a.joinPath("", path)) }

// addStored completes vars, into which an env file has just been read with the result readErr. It returns readErr,
// unless the swarm replaces the missing file. before holds vars as the earlier files have left it.
func (a *adapter) addStored(path string, before, vars map[string]string, readErr error) error {
	file := a.storedPath(path)
	local := maps.Clone(vars)
	maps.DeleteFunc(local, func(name, value string) bool {
		earlier, ok := before[name]
		return ok && earlier == value
	})

	names := slices.AppendSeq(a.inputs.entries[file], maps.Keys(local))
	for _, v := range a.Stored.Variables {
		if v.File == file {
			vars[v.Name] = v.Value
			names = append(names, v.Name)
		}
	}

	slices.Sort(names)
	a.inputs.entries[file] = slices.Compact(names)
	a.warnOfOverrides(file, local)

	// A revision is only read again if the swarm has all its values, so another missing file was empty.
	isReplaced := slices.Contains(a.Stored.Files, file) || a.rereads != nil
	if isReplaced && errors.Is(readErr, fs.ErrNotExist) {
		return nil
	}
	return readErr
}

// warnOfOverrides names the variables of a local file that have another value in the swarm.
func (a *adapter) warnOfOverrides(file string, local map[string]string) {
	var names []string
	for _, v := range a.Stored.Variables {
		if value, ok := local[v.Name]; ok && v.File == file && value != v.Value {
			names = append(names, v.Name)
		}
	}
	if len(names) == 0 {
		return
	}

	f := finding{file: file}
	f.text = "the swarm overrides " + text.ListSome(names, 10) + ": to change a stored value, use 'shoal env set'"
	if !slices.Contains(a.findings, f) {
		a.findings = append(a.findings, f)
	}
}

// warnOfUnusedLocalValues names the values of the shell or of --env-file that a stored reference does not follow. Its
// user may expect `RELEASE=2 shoal deploy` to change a stored IMAGE=app:${RELEASE}.
func (a *adapter) warnOfUnusedLocalValues() {
	if !a.Stored.HasTemplates() {
		return
	}

	var referrers, names []string
	for _, id := range a.Stored.WithSources(a.listUsedStored()) {
		v, _ := a.Stored.Find(id)
		if v.Template == nil {
			continue
		}

		for _, r := range v.Template.References {
			local, isGiven := a.findGiven(r.Name)
			if isGiven && !a.isAutomatic(r.Name) && local != a.resolveReference(r) {
				referrers, names = append(referrers, v.Name), append(names, r.Name)
			}
		}
	}

	if len(names) > 0 {
		a.findings = append(a.findings, finding{file: a.Files[0], text: fmt.Sprintf(
			"the value of %s in your shell or --env-file does not reach %s, since a stored reference follows only "+
				"stored variables: use 'shoal env set'", listNames(names), listNames(referrers))})
	}
}

// listUsedStored returns the stored variables whose values the files have taken.
func (a *adapter) listUsedStored() (used []cluster.VariableID) {
	for _, ref := range a.inputs.references {
		if ref.Source == cluster.InputFromSwarm {
			used = append(used, cluster.VariableID{File: cluster.DotEnv, Name: ref.Name})
		}
	}
	for _, v := range a.Stored.Variables {
		if _, isRead := a.inputs.entries[v.File]; isRead {
			used = append(used, v.VariableID)
		}
	}

	slices.SortFunc(used, cluster.VariableID.Compare)
	return slices.Compact(used)
}

// findGiven returns a variable of the shell or of --env-file.
func (a *adapter) findGiven(name string) (string, bool) {
	if value, isSet := a.Env[name]; isSet {
		return value, true
	}
	value, isSet := a.dotEnv[name]
	return value, isSet && a.hasGivenEnvFiles()
}

// resolveReference returns the value that the swarm gives a reference.
func (a *adapter) resolveReference(r cluster.VariableReference) string {
	for _, file := range r.Files {
		if v, isStored := a.Stored.Find(cluster.VariableID{File: file, Name: r.Name}); isStored {
			return v.Value
		}
	}
	return *cmp.Or(r.Fallback, new(""))
}

// ListStaleEnvMounts returns the mounts of an env file that lacks a value which the swarm stores for that file. Stored
// variables never change a mounted file, which a program may read in preference to its environment.
func (s *Stack) ListStaleEnvMounts() (stale []Bind) {
	a := s.adapter
	for _, b := range a.binds {
		if !slices.Contains(a.Stored.Files, b.Source) {
			continue
		}

		// A file that is missing or invalid has none of the values.
		content, _ := a.readEnvFile(b.Source)
		parsed, literal, reader := map[string]string{}, map[string]string{}, newAdapter(Options{Env: a.Env}, "")
		_, _ = reader.parseEnv(b.Source, content, parsed)
		_ = reader.parseRawEnv(b.Source, content, literal)

		differs := func(v cluster.Variable) bool {
			return v.File == b.Source && v.Value != parsed[v.Name] && v.Value != literal[v.Name]
		}
		if slices.ContainsFunc(a.Stored.Variables, differs) {
			stale = append(stale, b)
		}
	}
	return stale
}
