package template

import (
	"errors"
	"fmt"
	"strings"
	"text/template"
	"text/template/parse"
)

// Templates can loop, recurse and double a variable. These limits stop a runaway template. They are far above what a
// config file needs, and too low to burden a manager.
const (
	// maxOutput limits the bytes produced by a template or by one function call.
	maxOutput = 4 << 20
	// maxSteps limits a template's work. A step is one execution of a block, or 64 bytes of a function's result.
	maxSteps = 1 << 16
	// maxFormat limits the length of a printf format.
	maxFormat = 64 << 10
	// maxWidthDigits limits the digits of a width or precision in a printf format.
	maxWidthDigits = 4
)

var (
	errTooLarge     = fmt.Errorf("the template produces more than %d bytes", maxOutput)
	errTooManySteps = fmt.Errorf("the template takes more than %d steps", maxSteps)
	errWidth        = errors.New("printf: the format is too long or has too wide a field")
)

// budget counts the steps that a template has left.
type budget struct{ left int }

func (b *budget) spend(n int) error {
	b.left -= n
	if b.left < 0 {
		return errTooManySteps
	}
	return nil
}

// step charges for one execution of a block.
func (b *budget) step() (string, error) { return "", b.spend(1) }

func (b *budget) chargeResult(s string) (string, error) {
	if len(s) > maxOutput {
		return "", errTooLarge
	}
	return s, b.spend(len(s) / 64)
}

// functions returns Swarm's join, metered versions of the built-ins that produce text, and the step counter.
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

// isSafeFormat reports whether a printf format has bounded output: no width comes from an argument or has too many
// digits.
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
			digits++
			if digits > maxWidthDigits {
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

// instrument inserts a call of step at the start of every block.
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
