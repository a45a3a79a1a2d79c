package compose

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"

	"shoal.dev/shoal/internal/cluster"
)

// This file decides what becomes of an env file that Compose refuses. See docs/internals/design/compose-files.md.

// maxValueLines is the longest quoted value that locateEnvError sees as one entry. A private key has about 50 lines.
const maxValueLines = 200

// envError is an entry of an env file that cannot be read. It has no part of a value, which may be a password.
type envError struct {
	path string
	line int
	// required is the variable of a ${NAME:?} that has no value, or "" if the syntax is wrong.
	required string
}

func (e *envError) Error() string {
	return fmt.Sprintf("file %s: line %d %s", e.path, e.line, e.describeProblem())
}

func (e *envError) describeProblem() string {
	if e.required != "" {
		return fmt.Sprintf("requires the variable %s, which has no value: set it", e.required)
	}
	return "is not a valid NAME=value: check its name, quotes and ${...}"
}

// locateEnvError returns the error for the first entry that parse rejects. cause is what parse has made of all of text.
func locateEnvError(path, text string, cause error, parse func(string) error) error {
	lines := strings.Split(text, "\n")
	start := 0
	for end := 1; end <= min(len(lines), start+maxValueLines); end++ {
		if parse(strings.Join(lines[start:end], "\n")) == nil {
			start = end
		}
	}

	e := &envError{path: path, line: start + 1}
	if missing, ok := errors.AsType[*template.MissingRequiredError](cause); ok {
		e.required = missing.Variable
	}
	return e
}

// newEnvFinding returns the error about a file for placeholders.
func newEnvFinding(file string, err error) finding {
	if e, ok := errors.AsType[*envError](err); ok {
		return finding{
			file:  e.path,
			line:  e.line,
			text:  "this line " + e.describeProblem(),
			fatal: true,
		}
	}
	return finding{file: file, text: err.Error(), fatal: true}
}

// invalidEnvFile is a file for placeholders that has supplied no values, because it has an error.
type invalidEnvFile struct {
	finding
	err error
	// content is empty if the file cannot be read.
	content string
	// missed lists the names that the project has looked up, that nothing has overridden, and that the file may set.
	missed []string
}

// noteInvalidEnvFile records that a file for placeholders has failed with err. text is empty if it is unreadable.
func (a *adapter) noteInvalidEnvFile(file, text string, err error) {
	a.invalidEnv = &invalidEnvFile{finding: newEnvFinding(file, err), err: err, content: text}
}

// noteLookup records that the file would have been asked for a variable. It is unknown where the values of an invalid
// file end, so any mention of the name counts. f may be nil.
func (f *invalidEnvFile) noteLookup(name string) {
	if f == nil || slices.Contains(f.missed, name) {
		return
	}
	if f.content == "" || strings.Contains(f.content, name) {
		f.missed = append(f.missed, name)
	}
}

// checkStackChoice returns an error if the file would have chosen the stack or its files. Without the file, even
// `compose down` could act on another stack than the user means. f may be nil.
func (f *invalidEnvFile) checkStackChoice() error {
	if f == nil || f.content == "" || len(f.missed) == 0 {
		return nil
	}
	return fmt.Errorf("%s\nThe file may set %s: correct it, or name the stack with -p", f.finding, listNames(f.missed))
}

// checkDotEnv refuses an invalid .env, or warns that it is left out. It must follow all lookups of variables.
func (a *adapter) checkDotEnv() {
	f := a.invalidEnv
	if f == nil || a.EnvFiles != nil { // a file that the user has named has had its error
		return
	}
	if a.search != nil {
		a.findVariable(envFile) // it would have chosen the Compose files
	}

	// Docker's deploy reads no .env, so there the file may belong to another program.
	if !a.IsComposeMode && !a.needsValuesOf(f) {
		text := "the stack needs nothing from it, so the file is not read: " + f.err.Error()
		a.findings = append(a.findings, finding{file: cluster.DotEnv, text: text})
		return
	}

	isConsequence := func(other finding) bool { return slices.Contains(f.missed, other.variable) }
	a.findings = append(slices.DeleteFunc(a.findings, isConsequence), f.finding)
}

// needsValuesOf reports whether the stack may lack a value because of an invalid file.
func (a *adapter) needsValuesOf(f *invalidEnvFile) bool {
	if f.content != "" {
		return len(f.missed) > 0
	}

	// Every lookup misses an unreadable file, also that of a setting such as COMPOSE_PROFILES.
	for _, ref := range a.inputs.references {
		if ref.Source == cluster.InputUnset && !a.isAutomatic(ref.Name) {
			return true
		}
	}
	return false
}

func adviseOnRaw(path string) string {
	return fmt.Sprintf("to keep the values as written, use `env_file: [{path: %q, format: raw}]`", path)
}
