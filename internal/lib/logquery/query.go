// Package logquery defines a search of logs: the query language, which lines match, and how results are ordered and
// divided into pages. It reads no logs; clients, managers and nodes share it.
package logquery

import (
	"bytes"
	"encoding/json"
	"math"
	"path"
	"slices"
	"strings"
)

// Query is a parsed query. A line must satisfy all of its terms.
type Query struct {
	// Since and Until are inclusive bounds in Unix nanoseconds.
	Since, Until int64
	// Words occur in every matching line, so an index may skip text that lacks one.
	Words []Word

	filters map[string]nameFilter // by key, such as "service"
	terms   []textTerm
	// omitsAccess leaves out the access log unless a term names it. The zero Query selects all logs.
	omitsAccess bool
}

// noEnd is the Until of a query without one.
const noEnd = math.MaxInt64

// nameFilter holds the patterns of one key, in lower case.
type nameFilter struct{ include, exclude []string }

// allows reports whether the filter selects an object with these names.
func (f nameFilter) allows(names ...string) bool {
	matches := func(pattern string) bool {
		return slices.ContainsFunc(names, func(name string) bool {
			ok, _ := path.Match(pattern, strings.ToLower(name)) // Parse has checked the pattern
			return ok && name != ""
		})
	}

	return (f.include == nil || slices.ContainsFunc(f.include, matches)) && !slices.ContainsFunc(f.exclude, matches)
}

// shortID returns an ID as the client's tables show it.
func shortID(id string) string { return id[:min(len(id), 12)] }

// SelectsNode reports whether q covers a node.
func (q *Query) SelectsNode(id, hostname string) bool {
	return q.filters["node"].allows(hostname, id, shortID(id))
}

// SelectsService reports whether q may cover tasks of a service.
func (q *Query) SelectsService(name, stack string) bool {
	return q.filters["service"].allows(name) && q.filters["stack"].allows(stack)
}

// StackPatterns returns the patterns, in lower case, of which a line's stack must match one. None means any stack.
func (q *Query) StackPatterns() []string { return q.filters["stack"].include }

// SelectsTask reports whether q covers the log of a task, or an access log.
func (q *Query) SelectsTask(s Source) bool {
	hasStream := q.SelectsStream(Access)
	if !s.IsAccess() {
		hasStream = q.SelectsStream(Stdout) || q.SelectsStream(Stderr)
	}

	name := s.Service + "." + s.Slot
	return hasStream && q.SelectsService(s.Service, s.Stack) &&
		q.filters["task"].allows(name, name+"."+s.TaskID, s.TaskID, shortID(s.TaskID))
}

// Matcher tests the text and stream of lines. It is not safe for concurrent use.
type Matcher struct {
	terms                  []textTerm
	stdout, stderr, access bool

	text  []byte // the line being tested
	lower []byte // empty until a term needs it
}

// Matcher returns a new matcher for q.
func (q *Query) Matcher() *Matcher {
	return &Matcher{
		terms:  q.terms,
		stdout: q.SelectsStream(Stdout),
		stderr: q.SelectsStream(Stderr),
		access: q.SelectsStream(Access),
	}
}

// Matches reports whether a line satisfies the query, apart from its time and source.
func (m *Matcher) Matches(text []byte, stream string) bool {
	if stream == Stdout && !m.stdout || stream == Stderr && !m.stderr || stream == Access && !m.access {
		return false
	}

	m.text = StripColors(text)
	m.lower = m.lower[:0]
	for _, term := range m.terms {
		if term.matches(m) == term.exclude {
			return false
		}
	}

	return true
}

// textTerm is a condition on a line's text.
type textTerm struct {
	matches func(*Matcher) bool
	whole   []byte // text whose words every match has
	exclude bool
}

// wordTerm matches s as whole words, in any case.
func wordTerm(s string) textTerm {
	lower := appendLower(nil, []byte(s))
	return textTerm{whole: lower, matches: func(m *Matcher) bool {
		if len(m.lower) == 0 {
			m.lower = appendLower(m.lower, m.text)
		}

		return containsWhole(m.lower, lower)
	}}
}

// exactTerm matches text anywhere, so its first and last word may be parts of longer ones.
func exactTerm(text []byte) textTerm {
	return textTerm{
		whole:   bytes.TrimFunc(text, isWordRune),
		matches: func(m *Matcher) bool { return bytes.Contains(m.text, text) },
	}
}

// fieldTerm matches a field of a JSON line, or the text key=value or key="value".
func fieldTerm(key, value string) textTerm {
	bare, quoted := wordTerm(key+"="+value), wordTerm(key+`="`+value+`"`)
	matches := func(m *Matcher) bool {
		return value != "" && bare.matches(m) || quoted.matches(m) || hasField(m.text, key, value)
	}

	mayBeEscaped := func(r rune) bool { return !isAlphanumeric(r) && !strings.ContainsRune(" -_.:@", r) }
	if strings.ContainsFunc(value, mayBeEscaped) {
		return textTerm{matches: matches}
	}

	// JSON encoders leave this value as it is, so lines without it need no decoding.
	literal := wordTerm(value)
	return textTerm{whole: literal.whole, matches: func(m *Matcher) bool { return literal.matches(m) && matches(m) }}
}

// hasField reports whether a JSON object has a value at key, ignoring case. Dots in key also lead into nested objects.
func hasField(object []byte, key, value string) bool {
	var fields map[string]json.RawMessage
	if !bytes.HasPrefix(bytes.TrimSpace(object), []byte("{")) || json.Unmarshal(object, &fields) != nil {
		return false
	}

	key = strings.ToLower(key)
	for name, raw := range fields {
		name = strings.ToLower(name)
		if rest, ok := strings.CutPrefix(key, name+"."); ok && hasField(raw, rest, value) {
			return true
		}
		if name != key {
			continue
		}

		text := string(raw)
		_ = json.Unmarshal(raw, &text) // other values than strings are compared as written
		if strings.EqualFold(text, value) {
			return true
		}
	}

	return false
}
