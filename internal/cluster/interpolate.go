package cluster

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// maxInterpolationDepth limits the nesting of references, as in ${A:-${B:-x}}.
const maxInterpolationDepth = 20

var (
	// referenceStart matches what follows a $: a name, or a brace with a name and then its end or an operator.
	referenceStart = regexp.MustCompile(`^(?:([_a-zA-Z]\w*)|\{([_a-zA-Z]\w*)(\}|:?[-+?]))`)

	// No error quotes the text, which may be a password.
	errInvalidReference = errors.New("it has an invalid ${...}")
	errValueTooLarge    = fmt.Errorf("it expands to more than %d KiB", MaxVariablesSize>>10)
)

// Interpolate replaces the references in the text of a [VariableTemplate], by the rules of the Compose specification.
// unset lists the names that the result needs, and that have neither a value nor a default.
//
// Managers run this on what users send. So unlike Compose's own code it takes linear time, and limits the result to
// [MaxVariablesSize].
func Interpolate(text string, lookup func(name string) (string, bool)) (value string, unset []string, err error) {
	in := interpolation{lookup: lookup}
	err = in.writeText(text, 0)
	return in.out.String(), in.unset, err
}

type interpolation struct {
	lookup func(name string) (string, bool)
	out    strings.Builder
	unset  []string
}

func (in *interpolation) writeText(text string, depth int) (err error) {
	if depth > maxInterpolationDepth {
		return fmt.Errorf("it nests more than %d references", maxInterpolationDepth)
	}

	for text != "" {
		plain, rest, hasDollar := strings.Cut(text, "$")
		in.out.WriteString(plain)

		switch m := referenceStart.FindStringSubmatch(rest); {
		case !hasDollar:
			text = ""
		case m != nil:
			text, err = in.writeReference(m[1]+m[2], m[3], rest[len(m[0]):], depth)
		case strings.HasPrefix(rest, "{"):
			err = errInvalidReference
		default: // $$, or a $ that starts no reference
			in.out.WriteByte('$')
			text = strings.TrimPrefix(rest, "$")
		}

		if err != nil {
			return err
		}
		if in.out.Len() > MaxVariablesSize {
			return errValueTooLarge
		}
	}
	return nil
}

// writeReference writes the value of one reference. text is what follows its operator, and rest what follows its end.
func (in *interpolation) writeReference(name, operator, text string, depth int) (rest string, err error) {
	value, isSet := in.lookup(name)
	if operator == "" || operator == "}" {
		if !isSet {
			in.unset = append(in.unset, name)
		}
		in.out.WriteString(value)
		return text, nil
	}

	argument, rest, isClosed := cutAtClosingBrace(text)
	kind, needsContent := strings.CutPrefix(operator, ":")
	isPresent := isSet && (value != "" || !needsContent)
	switch {
	case !isClosed:
		return "", errInvalidReference
	case kind == "?" && !isPresent:
		return "", fmt.Errorf("it requires a value for %s", name)
	case kind == "-" && !isPresent, kind == "+" && isPresent:
		return rest, in.writeText(argument, depth+1)
	}

	in.out.WriteString(value)
	return rest, nil
}

// cutAtClosingBrace splits a text at the first } that closes no { of the text.
func cutAtClosingBrace(text string) (before, after string, found bool) {
	open := 0
	for i := range len(text) {
		switch {
		case text[i] == '{':
			open++
		case text[i] == '}' && open == 0:
			return text[:i], text[i+1:], true
		case text[i] == '}':
			open--
		}
	}
	return text, "", false
}
