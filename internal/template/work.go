package template

import (
	"errors"
	"fmt"
	"strings"
	"text/template"
	"text/template/parse"
)

// A template may loop over a number, call itself and double a variable. These bounds end what was not meant to end: far
// above what a configuration file needs, and below what a manager would notice.
const (
	// maxOutput is how many bytes a template, or a function in one, may give.
	maxOutput = 4 << 20
	// maxSteps is how many steps a template may take. A step is a run through a block, or 64 bytes of a function's result.
	maxSteps = 1 << 16
	// maxFormat is the longest format of printf, and maxWidth the most digits of a width in it.
	maxFormat = 64 << 10
	// maxWidthDigits limits the digits of a width or precision in a printf format.
	maxWidthDigits = 4
)

var (
	errTooLarge     = fmt.Errorf("the template gives more than %d bytes", maxOutput)
	errTooManySteps = fmt.Errorf("the template takes more than %d steps", maxSteps)
	errWidth        = errors.New("printf: the format is too long or has too wide a field")
)

// budget is what a template may still do.
type budget struct{ left int }

func (b *budget) spend(n int) error {
	if b.left -= n; b.left < 0 {
		return errTooManySteps
	}
	return nil
}

// step counts one run through a block.
func (b *budget) step() (string, error) { return "", b.spend(1) }

func (b *budget) chargeResult(s string) (string, error) {
	if len(s) > maxOutput {
		return "", errTooLarge
	}
	return s, b.spend(len(s) / 64)
}

// functions are Swarm's join, text/template's functions that make text, with their results counted, and the step.
func (b *budget) functions() template.FuncMap {
	counted := func(f func(...any) string) func(...any) (string, error) {
		return func(args ...any) (string, error) { return b.chargeResult(f(args...)) }
	}

	return template.FuncMap{
		"shoalStep": b.step,
		"join": func(s ...string) (string, error) {
			if len(s) == 0 {
				return "", nil
			}

			return b.chargeResult(strings.Join(s[1:], s[0]))
		},
		"print":    counted(fmt.Sprint),
		"println":  counted(fmt.Sprintln),
		"html":     counted(template.HTMLEscaper),
		"js":       counted(template.JSEscaper),
		"urlquery": counted(template.URLQueryEscaper),
		"printf": func(format string, args ...any) (string, error) {
			if !isSafeFormat(format) {
				return "", errWidth
			}

			return b.chargeResult(fmt.Sprintf(format, args...))
		},
	}
}

// isSafeFormat says whether a format makes little text of little: no width comes from an argument or has many digits.
func isSafeFormat(format string) bool {
	if len(format) > maxFormat {
		return false
	}

	digits := 0
	inVerb := false
	for _, c := range format {
		switch {
		case c == '%':
			inVerb = !inVerb
			digits = 0
		case !inVerb:
		case c == '*':
			return false
		case c >= '0' && c <= '9':
			if digits++; digits > maxWidthDigits {
				return false
			}
		case strings.ContainsRune("+-# .[]", c):
			digits = 0
		default:
			inVerb = false
		}
	}

	return true
}

// instrument has every block of the template begin with a step.
func (b *budget) instrument(t *template.Template) {
	probe := template.Must(template.New("").Funcs(template.FuncMap{"shoalStep": b.step}).Parse("{{shoalStep}}"))
	step := probe.Root.Nodes[0]
	for _, d := range t.Templates() {
		if d.Tree != nil && d.Root != nil {
			instrumentList(d.Root, step)
		}
	}
}

func instrumentList(l *parse.ListNode, step parse.Node) {
	if l == nil {
		return
	}

	for _, n := range l.Nodes {
		switch n := n.(type) {
		case *parse.IfNode:
			instrumentList(n.List, step)
			instrumentList(n.ElseList, step)
		case *parse.RangeNode:
			instrumentList(n.List, step)
			instrumentList(n.ElseList, step)
		case *parse.WithNode:
			instrumentList(n.List, step)
			instrumentList(n.ElseList, step)
		}
	}

	l.Nodes = append([]parse.Node{step}, l.Nodes...)
}
