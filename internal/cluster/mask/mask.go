// Package mask hides a stack's stored values and secrets in free text, such as an error or a line of a build's output.
//
// Each output has one mask, where the text enters it: the reports of tasks, the outcomes of revisions, alerts, a node's
// log, the log of a Git deployment, and what a deploy prints into a CI log.
// See docs/internals/design/variables-and-secrets.md.
package mask

import (
	"cmp"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

const (
	// MinLength is the length of the shortest hidden value. Hiding every "1" or "true" would make a text unreadable.
	MinLength = 6
	// minWord is the same for one word of a longer value, which a wrapped message puts on another line.
	minWord = 8
	// maxSecretSize is in bytes. A larger secret is a file that no error quotes, and would make each mask slow.
	maxSecretSize = 16 << 10
	// ellipsis ends a text that Shoal has cut off.
	ellipsis = "…"
)

// Value is a confidential text, and what takes its place.
type Value struct {
	Text, Replacement string
	// IsFile means that the words of its lines are not confidential by themselves, as in a configuration file.
	IsFile bool
}

// Variable returns the value of a variable, which is replaced by its placeholder.
func Variable(name, value string) Value {
	if strings.HasPrefix(name, "COMPOSE_") { // Compose's own settings name files and profiles
		return Value{}
	}
	return Value{Text: value, Replacement: "${" + name + "}"}
}

// Secret returns the value of a secret.
func Secret(name string, data []byte) Value {
	if len(data) > maxSecretSize {
		return Value{}
	}
	return Value{Text: string(data), Replacement: "(secret " + name + ")", IsFile: true}
}

// Mask hides values. It does not change, and is safe for concurrent use. The zero value hides nothing.
type Mask struct {
	forms []Value // the longest first, since a value must be replaced before one that it contains
}

// New returns a mask for the values that have at least minLength bytes. It leaves alone what is part of a public text,
// since the user "postgres" must not make the image postgres:17 unreadable.
func New(minLength int, values []Value, public []string) Mask {
	var m Mask
	for _, v := range values {
		for _, form := range listPrintedForms(v) {
			isPart := func(text string) bool { return strings.Contains(text, form) }
			address, _ := netip.ParseAddr(form)
			if len(form) >= minLength && !address.IsValid() && !slices.ContainsFunc(public, isPart) {
				m.forms = append(m.forms, Value{Text: form, Replacement: v.Replacement})
			}
		}
	}

	longestFirst := func(a, b Value) int { return cmp.Or(len(b.Text)-len(a.Text), cmp.Compare(a.Text, b.Text)) }
	slices.SortStableFunc(m.forms, longestFirst)
	m.forms = slices.CompactFunc(m.forms, func(a, b Value) bool { return a.Text == b.Text })
	return m
}

// listPrintedForms returns each line of a value as it is, as an error quotes it and as a URL has it, and the parts of it
// that a program may print alone.
func listPrintedForms(v Value) (forms []string) {
	for line := range strings.FieldsFuncSeq(v.Text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		line = strings.TrimSpace(line)
		quoted := strconv.Quote(line)
		forms = append(forms, line, quoted[1:len(quoted)-1], url.QueryEscape(line), strings.Join(strings.Fields(line), " "))

		if u, err := url.Parse(line); err == nil {
			password, _ := u.User.Password()
			forms = append(forms, password)
		}
		for word := range strings.FieldsSeq(line) {
			if len(word) >= minWord && !v.IsFile {
				forms = append(forms, word)
			}
		}
	}
	return forms
}

// Hide returns the text without the mask's values.
func (m Mask) Hide(text string) string {
	var pairs []string
	for _, form := range m.forms {
		if strings.Contains(text, form.Text) {
			pairs = append(pairs, form.Text, form.Replacement)
		}
	}

	// A text that was cut off may end in the first part of a value. That part can be longer than a whole other value.
	if strings.Contains(text, ellipsis) {
		pairs = append(m.listCutValues(text), pairs...)
	}
	if len(pairs) == 0 {
		return text
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// listCutValues returns pairs of a value's beginning that precedes an ellipsis in the text, and its replacement.
func (m Mask) listCutValues(text string) (pairs []string) {
	const minPart = 4

	for _, form := range m.forms {
		if len(form.Text) <= minPart || !strings.Contains(text, form.Text[:minPart]) {
			continue
		}
		for end := min(len(form.Text)-1, len(text)); end >= minPart; end-- {
			if part := form.Text[:end] + ellipsis; strings.Contains(text, part) {
				pairs = append(pairs, part, form.Replacement+ellipsis)
				break
			}
		}
	}
	return pairs
}

var hostName = regexp.MustCompile(`[\w-]+(\.[\w-]+)+`)

// ListPublic returns what every viewer can read of a service: its name, its images and its host names.
func ListPublic(spec *swarm.ServiceSpec) []string {
	public := slices.AppendSeq([]string{spec.Name}, cluster.ImageRefs(&spec.TaskTemplate))

	// A part of a path can look like a host name, as a signed token does.
	var paths string
	for _, router := range labels.ParseRules(spec.Labels).Routers {
		paths += strings.Join(router.Paths, " ") + " "
	}

	for key, value := range spec.Labels {
		if key != labels.HTTP && !strings.HasSuffix(strings.ToLower(key), ".rule") {
			continue
		}
		for _, host := range hostName.FindAllString(value, -1) {
			if !strings.Contains(paths, host) {
				public = append(public, "http://"+host+"/", "https://"+host+"/")
			}
		}
	}
	return public
}
