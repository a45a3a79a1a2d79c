package compose

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
)

// substitution replaces the variables in a text. Its findings have no place yet.
type substitution func(text string) (string, []finding)

// variableFinding is a finding that waits until it is known whether its value is deployed.
type variableFinding struct {
	finding
	source sourceFile
	path   []string
}

// substituteAll returns v, which is at path in file, with its variables replaced.
func (a *adapter) substituteAll(file sourceFile, v any, substitute substitution, path ...string) any {
	switch v := v.(type) {
	case map[string]any:
		for key, e := range v {
			v[key] = a.substituteAll(file, e, substitute, append(path, key)...)
		}
	case []any:
		for i, e := range v {
			v[i] = a.substituteAll(file, e, substitute, append(path, strconv.Itoa(i))...)
		}
	case string:
		text, found := substitute(v)
		a.noteReferences(v, found, path)
		for _, f := range found {
			a.variableFindings = append(a.variableFindings, variableFinding{f, file, slices.Clone(path)})
		}

		return text
	}

	return v
}

var (
	// referenceForm matches $$ and the references that can lack a value: $A, ${A}, ${A?reason} and ${A:?reason}.
	referenceForm = regexp.MustCompile(`(?i)\$(?:\$|([_a-z]\w*)|\{([_a-z]\w*)(?:(:?\?)([^{}$]*))?\})`)
	// mark stands for a reference without a value, by its number.
	mark = regexp.MustCompile("\x00[0-9]+\x00")
	// multiLine also matches a reference whose default has several lines, as the Docker CLI does.
	multiLine = regexp.MustCompile("(?s)" + template.DefaultPattern.String())
)

// substitute replaces the variables in text. A reference without a value is reported only if the result depends on
// it, which in ${A:-$B} it may not. So such references go through the template as marks.
func (a *adapter) substitute(text string) (string, []finding) {
	if !strings.Contains(text, "$") {
		return text, nil
	}

	if err := checkNesting(text); err != nil {
		return "", []finding{{text: err.Error(), fatal: true}}
	}

	missing := map[string]finding{}
	marked := referenceForm.ReplaceAllStringFunc(text, func(ref string) string {
		m := referenceForm.FindStringSubmatch(ref)
		name, operator, reason := cmp.Or(m[1], m[2]), m[3], m[4]
		if value, set := a.lookup(name); name == "" || set && (value != "" || operator != ":?") {
			return ref
		}

		id := fmt.Sprintf("\x00%d\x00", len(missing))
		missing[id] = a.unsetVariable(name)
		if operator != "" {
			missing[id] = requiredVariable(name, reason)
		}

		return id
	})

	out, err := applyTemplate(marked, a.lookup)
	if required, ok := errors.AsType[*template.MissingRequiredError](err); ok {
		return "", []finding{requiredVariable(required.Variable, mark.ReplaceAllString(required.Reason, ""))}
	}
	if err != nil { // its text has the value, which may be a password
		const msg = "invalid ${...}: write ${NAME}, ${NAME:-default} or ${NAME:?message}, or $$ for a plain $"
		return "", []finding{{text: msg, fatal: true}}
	}

	var found []finding
	out = mark.ReplaceAllStringFunc(out, func(id string) string {
		f, ok := missing[id]
		if !ok {
			return id
		}

		found = append(found, f)
		return ""
	})
	return out, found
}

// maxNesting limits the levels of ${A:-${B:-x}}. For each level, compose-go reads the whole text again.
const maxNesting = 20

// checkNesting returns an error if the references in text are nested too deeply.
func checkNesting(text string) error {
	var open []bool // for each open brace, whether it starts a reference
	depth := 0
	for i := 0; i < len(text); i++ {
		switch rest := text[i:]; {
		case strings.HasPrefix(rest, "$$"):
			i++
		case strings.HasPrefix(rest, "${"):
			open, depth, i = append(open, true), depth+1, i+1
		case rest[0] == '{':
			open = append(open, false)
		case rest[0] == '}' && len(open) > 0:
			if open[len(open)-1] {
				depth--
			}
			open = open[:len(open)-1]
		}

		if depth > maxNesting {
			return fmt.Errorf("${...} is nested more than %d levels deep: use fewer defaults", maxNesting)
		}
	}
	return nil
}

// applyTemplate substitutes with compose-go, and mends where that loses the end of a reference.
func applyTemplate(text string, lookup template.Mapping) (string, error) {
	// It misses the second of two opening braces, as in ${NAME:-web-{{.Task.Slot}}}.
	const gap = "\x00_\x00"
	text = strings.ReplaceAll(text, "{{", "{"+gap+"{")

	out, err := template.SubstituteWithOptions(text, lookup, template.WithoutLogging)
	if _, invalid := errors.AsType[*template.InvalidTemplateError](err); invalid {
		out, err = template.SubstituteWithOptions(text, lookup,
			template.WithoutLogging, template.WithPattern(multiLine))
	}

	return strings.ReplaceAll(out, gap, ""), err
}

func (a *adapter) unsetVariable(name string) finding {
	wasUnset := a.rereads != nil && slices.Contains(a.rereads.Unset, name)
	if a.rereads != nil && !wasUnset {
		const msg = "variable %s is still used here, and has no default: change the Compose file first"
		return finding{text: fmt.Sprintf(msg, name), variable: name, fatal: true}
	}

	if a.bundle != nil && !wasUnset {
		const msg = "variable %s is not set: set it in .env, or write $$ for a plain $"
		return finding{text: fmt.Sprintf(msg, name), variable: name, fatal: true}
	}

	if isCredential(name, os.Getenv(name)) {
		const msg = "variable %s is the client's own credential and becomes empty: to pass it on, copy it to another"
		return finding{text: fmt.Sprintf(msg, name), variable: name}
	}

	const msg = "variable %s is not set and becomes empty: set it, or write $$ for a plain $"
	return finding{text: fmt.Sprintf(msg, name), variable: name}
}

func requiredVariable(name, reason string) finding {
	reason = cmp.Or(reason, "set it in the environment or in .env")
	return finding{text: fmt.Sprintf("variable %s is required: %s", name, reason), variable: name, fatal: true}
}

// reportVariables records the findings about variables, except in what is not deployed. It reports whether all values
// are known.
func (a *adapter) reportVariables() (ok bool) {
	a.inputs.references = slices.DeleteFunc(a.inputs.references, func(ref variableReference) bool {
		// A service that the stack does not have is one that others extend.
		return a.isLeftOut(ref.path) && mappingAt(a.resolved, "services", ref.path[1]) != nil
	})

	ok = true
	for _, f := range a.variableFindings {
		if a.isLeftOut(f.path) {
			continue
		}

		a.record(f.finding, []sourceFile{f.source}, f.path...)
		ok = ok && (!f.fatal || a.isDeferred(objectAt(f.path)))
	}

	return ok
}

// isLeftOut reports whether the value at a path of a file is not deployed.
func (a *adapter) isLeftOut(path []string) bool {
	if len(path) < 3 || path[0] != "services" {
		return false
	}

	_, disabled := a.disabled[path[1]]
	unbuilt := path[2] == "build" && !a.isBuilt(path[1])
	return disabled || unbuilt || slices.Contains(composeOnlyKeys, path[2])
}

// text formats a scalar whose value the adapter needs, even if the files' variables are to stay as written.
func (a *adapter) text(v any) string {
	text := fmt.Sprint(v)
	if a.SkipInterpolation {
		text, _ = a.substitute(text)
	}
	return text
}
