package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/docker/cli/pkg/kvfile"
	"github.com/sirupsen/logrus"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/textfile"
)

// Environment returns the process's environment as a map, for interpolation. It leaves out the client's own
// credentials, which a file could otherwise put into a service, where others read them.
func Environment() map[string]string {
	env := map[string]string{}
	for _, v := range os.Environ() {
		k, v, _ := strings.Cut(v, "=")
		if !isCredential(k, v) {
			env[k] = v
		}
	}
	return env
}

// isCredential reports whether a variable holds a credential of the client. A SHOAL_TOKEN that is not even the start of
// a token belongs to some application.
func isCredential(name, value string) bool {
	return daemon.IsSecretVariable(name) && (name != daemon.EnvToken || strings.Contains(value, "shoal_"))
}

// envCommit has the commit's ID, unless the user sets it.
const envCommit = "SHOAL_COMMIT"

// lookup returns a variable's value, and whether it is set.
func (a *adapter) lookup(name string) (string, bool) {
	value, source := a.findVariable(name)
	return value, source != cluster.InputUnset
}

// findVariable returns a variable from the first of these that has it: the shell, --env-file, the swarm, .env, and the
// env files of the included project that is being read.
func (a *adapter) findVariable(name string) (string, cluster.InputSource) {
	if value, ok := a.Env[name]; ok {
		return value, cluster.InputFromShell
	}

	local, isLocal := a.dotEnv[name]
	if isLocal && a.hasGivenEnvFiles() {
		return local, cluster.InputFromFile
	}
	if value, ok := a.findStored(name); ok {
		return value, cluster.InputFromSwarm
	}
	if isLocal {
		return local, cluster.InputFromFile
	}

	a.invalidEnv.noteLookup(name)
	if value, ok := a.scope.vars[name]; ok {
		return value, cluster.InputFromFile
	}

	if value, ok := a.findPreviewVariable(name); ok {
		return value, cluster.InputFromShell
	}
	if name == envCommit && a.FindCommit != nil {
		if id := a.FindCommit(a.dir); id != "" {
			return id, cluster.InputFromShell
		}
	}
	return "", cluster.InputUnset
}

// readDotEnv reads the .env file beside the first Compose file. [adapter.checkDotEnv] judges an invalid one.
func (a *adapter) readDotEnv() {
	if a.EnvFiles != nil {
		a.readGivenEnvFiles()
		return
	}

	vars := map[string]string{}
	warning := ""
	text, err := a.readVariables(".env")
	if err == nil {
		warning, err = a.parseEnv(".env", text, vars)
	}
	if warning != "" {
		a.findings = append(a.findings, finding{file: ".env", text: warning})
	}

	switch {
	case err == nil:
		a.dotEnv = vars
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.EISDIR):
		a.noteInvalidEnvFile(".env", text, err)
	}
}

// readGivenEnvFiles reads the files that replace .env. The user has named them, so a bad one is an error.
func (a *adapter) readGivenEnvFiles() {
	vars := map[string]string{}
	a.dotEnv = vars // a reference to an earlier line must not get the swarm's value
	for _, name := range a.EnvFiles {
		warning := ""
		text, err := a.readVariables(a.givenPath(name))
		if err == nil {
			warning, err = a.parseEnv(name, text, vars)
		}

		if err != nil {
			a.noteInvalidEnvFile(name, text, err)
			a.findings = append(a.findings, a.invalidEnv.finding)
		} else if warning != "" {
			a.findings = append(a.findings, finding{file: name, text: warning})
		}
	}
}

// readInput returns the text of a file with variables, and records it.
func (a *adapter) readInput(path string) (string, error) {
	text, err := a.readEnvFile(path)
	if err == nil {
		a.inputs.texts[a.storedPath(path)] = text
	}
	return text, err
}

// readEnvFile returns the text of an environment file.
func (a *adapter) readEnvFile(path string) (string, error) {
	path = a.hostPath(path)
	data, err := a.readFile(path)
	if err != nil {
		return "", err
	}
	return decodeEnvFile(data), nil
}

// decodeEnvFile returns the text of an environment file. With `format: raw`, Docker keeps a CR within a line as part of
// the value, which may be a password. So a CR ends a line only in a file that has no other line ends.
func decodeEnvFile(data []byte) string {
	text := string(textfile.ToUTF8(data))
	if strings.HasSuffix(text, "\r") && !strings.Contains(text, "\n") {
		return textfile.Decode(data)
	}
	return text
}

// maxSubstituted limits the bytes that one file copies from its own variables, which can double with each line.
const maxSubstituted = 16 << 20

// parseEnv adds the variables in text to vars, using Compose's syntax. It returns a warning if a value refers to an
// unset variable. The parser's own messages quote values, or the end of a password such as pa$word, so none is shown.
func (a *adapter) parseEnv(path, text string, vars map[string]string) (warning string, err error) {
	var logged strings.Builder
	defer logrus.SetOutput(logrus.StandardLogger().Out)
	logrus.SetOutput(&logged)

	substituted := 0
	lookup := func(name string) (string, bool) {
		substituted += len(vars[name])
		if substituted > maxSubstituted {
			return "", true
		}

		value, source := a.findVariable(name)
		if source == cluster.InputFromSwarm {
			a.noteVariable(name, true)
		}
		return value, source != cluster.InputUnset
	}
	parse := func(text string) error {
		return dotenv.ParseWithFormat(strings.NewReader(text+"\n"), path, vars, lookup, "")
	}

	text = textfile.Decode([]byte(text))
	for i, line := range strings.Split(text, "\n") {
		if err := checkNesting(line); err != nil {
			return "", fmt.Errorf("file %s, line %d: %w", path, i+1, err)
		}
	}

	before := maps.Clone(vars)
	restore := func() {
		clear(vars)
		maps.Copy(vars, before)
	}

	switch cause := parse(text); {
	case cause != nil:
		restore() // the search reads the valid lines again
		defer restore()
		return "", locateEnvError(a.nameEnvFile(path), text, cause, parse)
	case substituted > maxSubstituted:
		return "", fmt.Errorf("file %s: its variables expand to more than %d MiB", path, maxSubstituted>>20)
	case logged.Len() > 0:
		return "the value of " + cmp.Or(listNames(a.listIncompleteValues(text, vars)), "a variable") +
			" refers to an unset variable, which becomes empty: for a plain $, use 'single quotes'", nil
	}

	return "", nil
}

// listIncompleteValues lists the variables of an environment file whose values refer to an unset one. The unset name
// may be the end of a password, so it is not shown. vars holds the parsed file.
func (a *adapter) listIncompleteValues(text string, vars map[string]string) []string {
	lookup := func(name string) (string, bool) {
		if value, isSet := a.lookup(name); isSet {
			return value, true
		}
		value, isSet := vars[name]
		return value, isSet
	}

	var names []string
	written, _ := readTemplates(text) // it has been parsed
	for name, w := range written {
		_, exists := vars[name]
		if _, unset, _ := cluster.Interpolate(w.template, lookup); exists && len(unset) > 0 {
			names = append(names, name)
		}
	}
	return names
}

// parseRawEnv adds the variables in text to vars literally, as the Docker CLI does.
func (a *adapter) parseRawEnv(path, text string, vars map[string]string) error {
	parse := func(text string) error {
		lines, err := kvfile.ParseFromReader(strings.NewReader(text), func(name string) (string, bool) {
			value, ok := a.Env[name]
			return value, ok
		})
		for _, line := range lines {
			name, value, _ := strings.Cut(line, "=")
			vars[name] = value
		}

		return err
	}
	if cause := parse(text); cause != nil {
		return locateEnvError(a.nameEnvFile(path), text, cause, parse)
	}

	return nil
}

// loadEnvFile adds the variables of an env_file to vars, and then those that the swarm stores for it.
func (a *adapter) loadEnvFile(path string, raw bool, environment any, vars map[string]string) (string, error) {
	before, warning := maps.Clone(vars), ""
	text, err := a.readVariables(path)
	if err == nil {
		warning, err = a.parseEnvFile(path, text, raw, environment, vars)
	}
	return warning, a.addStored(path, before, vars, err)
}

// parseEnvFile adds the variables in an env_file's text to vars, and returns a warning that shows no value. In the mode
// swarm the file may have been written for the Docker CLI, so it is read as that does if Compose's syntax fails.
func (a *adapter) parseEnvFile(path, text string, raw bool, environment any, vars map[string]string) (string, error) {
	if raw {
		return "", a.parseRawEnv(path, text, vars)
	}

	literal := maps.Clone(vars)
	suitsDocker := !a.IsComposeMode && a.parseRawEnv(path, text, literal) == nil

	warning, err := a.parseEnv(path, text, vars)
	invalid, isInvalid := errors.AsType[*envError](err)
	hasBadSyntax := isInvalid && invalid.required == ""
	switch {
	case hasBadSyntax && suitsDocker:
		maps.Copy(vars, literal)
		return fmt.Sprintf("%s is not valid in Compose's syntax and is read literally: check line %d, or, %s",
			path, invalid.line, adviseOnRaw(path)), nil
	case hasBadSyntax:
		return "", fmt.Errorf("%w, or, %s", err, adviseOnRaw(path))
	case err != nil, !suitsDocker:
		return warning, err
	}

	var changed []string
	for _, name := range slices.Sorted(maps.Keys(literal)) {
		if value, ok := vars[name]; (!ok || value != literal[name]) && !hasEntry(environment, name) {
			changed = append(changed, name)
		}
	}
	if len(changed) == 0 {
		return "", nil
	}

	names, solution := strings.Join(changed, ", "), adviseOnRaw(path)
	return fmt.Sprintf("%s: Compose's syntax ($, #, quotes, spaces) changes %s: %s", path, names, solution), nil
}

// envFileEntry is an entry of `env_file`.
type envFileEntry struct {
	path              string
	isRaw, isOptional bool
}

// listEnvFiles returns the entries of a service's env_file, in short or long form.
func (a *adapter) listEnvFiles(s map[string]any) (entries []envFileEntry) {
	for _, entry := range asList(s["env_file"]) {
		long, ok := entry.(map[string]any)
		if ok {
			entry = long["path"]
		}

		isOptional := a.text(long["required"]) == "false"
		entries = append(entries, envFileEntry{a.text(entry), long["format"] == "raw", isOptional})
	}
	return entries
}

// convertEnvFiles moves the variables of env_file into environment, unless they are there.
func (a *adapter) convertEnvFiles(name string, s map[string]any) {
	if s["env_file"] == nil {
		return
	}

	vars := map[string]string{}
	for i, entry := range a.listEnvFiles(s) {
		warning, err := a.loadEnvFile(entry.path, entry.isRaw, s["environment"], vars)
		if warning != "" {
			a.warn(fmt.Sprintf("services.%s.env_file: %s", name, warning), name, "env_file", strconv.Itoa(i))
		}
		if err != nil && (!entry.isOptional || !errors.Is(err, fs.ErrNotExist)) {
			a.refuse(fmt.Sprintf("services.%s.env_file: %s", name, err), name, "env_file", strconv.Itoa(i))
		}
	}

	delete(s, "env_file")
	a.addDefaults(s, "environment", vars)
}

// addDefaults adds the values from a file to a section of a service, unless it has their keys.
func (a *adapter) addDefaults(s map[string]any, section string, vars map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(vars)) {
		value := vars[key]
		if a.SkipInterpolation {
			value = strings.ReplaceAll(value, "$", "$$") // as the file's other values are written
		}

		if !hasEntry(s[section], key) {
			setEntry(s, section, key, value)
		}
	}
}
