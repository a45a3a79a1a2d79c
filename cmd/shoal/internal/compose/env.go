package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/docker/cli/pkg/kvfile"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Environment returns the process's environment as a map, for interpolation.
func Environment() map[string]string {
	env := map[string]string{}
	for _, v := range os.Environ() {
		k, v, _ := strings.Cut(v, "=")
		env[k] = v
	}
	return env
}

// lookup returns a variable from the environment or else from the .env file.
func (a *adapter) lookup(name string) (string, bool) {
	if value, ok := a.Env[name]; ok {
		return value, true
	}
	value, ok := a.dotEnv[name]
	return value, ok
}

// readDotEnv reads the .env file beside the first Compose file. It may belong to another program, so a bad one is
// only a warning.
func (a *adapter) readDotEnv() {
	vars := map[string]string{}
	switch err := a.readEnvFile(".env", false, vars); {
	case err == nil:
		a.dotEnv = vars
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.EISDIR):
		a.findings = append(a.findings, finding{file: ".env", text: "the file is ignored: " + err.Error()})
	}
}

// readEnvFile adds the variables of a file to vars. It uses Compose's syntax or, if raw, takes values literally.
func (a *adapter) readEnvFile(path string, raw bool, vars map[string]string) error {
	if !filepath.IsAbs(path) {
		path = filepath.Join(a.dir, path)
	}

	data, err := readFile(path, nil)
	if err != nil {
		return err
	}

	data, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), data) // PowerShell writes UTF-16
	if err != nil {
		return objectError("file", path, err)
	}

	text := strings.NewReader(lineEnds.Replace(string(data)) + "\n")
	if !raw {
		return dotenv.ParseWithFormat(text, path, vars, a.lookup, "")
	}

	lines, err := kvfile.ParseFromReader(text, a.lookup)
	for _, line := range lines {
		name, value, _ := strings.Cut(line, "=")
		vars[name] = value
	}

	return objectError("file", path, err)
}

// convertEnvFiles moves the variables of env_file, in short or long form, into environment, unless they are there.
func (a *adapter) convertEnvFiles(name string, s map[string]any) {
	if s["env_file"] == nil {
		return
	}

	vars := map[string]string{}
	for i, entry := range asList(s["env_file"]) {
		long, ok := entry.(map[string]any)
		if ok {
			entry = long["path"]
		}

		err := a.readEnvFile(a.interpolate(entry), long["format"] == "raw", vars)
		optional := a.interpolate(long["required"]) == "false"
		if err != nil && (!optional || !errors.Is(err, fs.ErrNotExist)) {
			a.refuse(fmt.Sprintf("services.%s.env_file: %s", name, err), name, "env_file", strconv.Itoa(i))
		}
	}

	delete(s, "env_file")
	for _, key := range slices.Sorted(maps.Keys(vars)) {
		if !hasEntry(s["environment"], key) {
			setEntry(s, "environment", key, strings.ReplaceAll(vars[key], "$", "$$")) // the loader interpolates
		}
	}
}

// variable matches what the loader substitutes. A group holds the name only if the reference has no default.
var variable = regexp.MustCompile(`(?i)\$(?:\$|\{?[_a-z]\w*:?[-?][^}]*|([_a-z]\w*)|\{([_a-z]\w*)\})`)

// warnUnset warns about each unset variable under v, which is at path in file.
func (a *adapter) warnUnset(file sourceFile, v any, path ...string) {
	switch v := v.(type) {
	case map[string]any:
		for key, e := range v {
			a.warnUnset(file, e, append(path, key)...)
		}
	case []any:
		for i, e := range v {
			a.warnUnset(file, e, append(path, strconv.Itoa(i))...)
		}
	case string:
		for _, m := range variable.FindAllStringSubmatch(v, -1) {
			name := cmp.Or(m[1], m[2])
			if _, set := a.lookup(name); name != "" && !set {
				msg := fmt.Sprintf("variable %s is not set and becomes empty: set it, or write $$ for a plain $", name)
				a.record(finding{text: msg}, []sourceFile{file}, path...)
			}
		}
	}
}
