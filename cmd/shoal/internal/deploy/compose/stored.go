package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// This file merges the variables that the swarm stores with those of the client; see ADR 89.

// findStored returns the stored value for a placeholder.
func (a *adapter) findStored(name string) (string, bool) {
	v, ok := a.Stored.Find(cluster.VariableID{File: cluster.DotEnv, Name: name})
	return v.Value, ok
}

// hasGivenEnvFiles reports whether the user has chosen the env files, which then take precedence over the swarm.
// [FindProject] also lists a .env that names the Compose files.
func (a *adapter) hasGivenEnvFiles() bool {
	isImplied := slices.Contains(a.EnvFiles, cluster.DotEnv) && a.dotEnv["COMPOSE_FILE"] != ""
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

// EnvImport is an env file whose variables are to be stored.
type EnvImport struct {
	// Path is where the file was read from, or "" if it is not on this host.
	Path string
	Data []byte
	// For, if set, is the [cluster.VariableID.File] that the user has asked for.
	For string
}

// Parse returns the change that stores the values which a deploy of the project would read from the file. A file that is
// an `env_file` entry is stored under that path, and any other as .env. project may have no files.
func (in EnvImport) Parse(project Options) (change cluster.VariableChange, warning string, err error) {
	a := newAdapter(project, "")
	if len(project.Files) > 0 {
		a, err = readFiles(project)
		if err != nil {
			return change, "", err
		}
	}

	change = cluster.VariableChange{File: in.For, Set: map[string]string{}}
	formats := a.listEnvFileFormats()
	if change.File == "" && in.Path != "" {
		absolute, _ := filepath.Abs(strings.TrimSuffix(in.Path, previewSuffix)) // it has just been read
		if _, isEntry := formats[a.storedPath(absolute)]; isEntry {
			change.File = a.storedPath(absolute)
		}
	}
	change.File = cmp.Or(change.File, cluster.DotEnv)

	name := cmp.Or(in.Path, change.File)
	content := decodeEnvFile(in.Data)
	if change.File == cluster.DotEnv {
		a.EnvFiles, a.dotEnv = []string{}, change.Set // its references mean its own values, not those that they replace
		warning, err = a.parseEnv(name, content, change.Set)
	} else {
		warning, err = a.parseEnvFile(name, content, formats[change.File] == "raw", nil, change.Set)
	}
	if err != nil {
		return change, "", err
	}

	for _, variable := range change.Names() {
		if !utf8.ValidString(content) && strings.ContainsRune(change.Set[variable], utf8.RuneError) {
			return change, "", fmt.Errorf("file %s: the value of %s is not UTF-8: save the file as UTF-8", name, variable)
		}
	}
	return change, warning, nil
}

// listEnvFileFormats returns the `format` of each `env_file` entry, by path. It also works if variables are missing.
func (a *adapter) listEnvFileFormats() map[string]any {
	formats := map[string]any{}
	for file := range a.inputs.entries { // those of included projects
		formats[file] = nil
	}

	for name := range mappingAt(a.resolved, "services") {
		for _, entry := range asList(mappingAt(a.resolved, "services", name)["env_file"]) {
			long := mappingOf(entry)
			if long != nil {
				entry = long["path"]
			}
			formats[a.storedPath(a.text(entry))] = long["format"]
		}
	}
	return formats
}
