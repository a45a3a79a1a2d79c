package logquery

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/containerd/errdefs"
)

// maxQueryBytes limits a query, and so the work for each line.
const maxQueryBytes = 4096

const quotedSyntax = `"(?:[^"\\]|\\.)*"`

// grammar holds the patterns of terms.
type grammar struct {
	term   *regexp.Regexp // the next term of a query
	quoted *regexp.Regexp // "text"
	field  *regexp.Regexp // key=value
	filter *regexp.Regexp // key:value
}

// syntax compiles the grammar on first use, so that it adds nothing to the start of a program.
var syntax = sync.OnceValue(func() grammar {
	const key = `[\w@][\w@.-]*`
	return grammar{
		term:   regexp.MustCompile(`^(-?(?:(?:` + key + `=)?` + quotedSyntax + `|/.+?/)|\S+)(?:\s+|$)`),
		quoted: regexp.MustCompile(`^` + quotedSyntax + `$`),
		field:  regexp.MustCompile(`^(` + key + `)=(.+)$`),
		filter: regexp.MustCompile(`^(?i:(service|stack|task|node|stream|since|until)):(.*)$`),
	}
})

// Parse parses a query. Each part has any number of terms, separated by spaces. Errors are InvalidArgument.
func Parse(parts ...string) (*Query, error) {
	if all := strings.Join(parts, " "); len(all) > maxQueryBytes || !utf8.ValidString(all) {
		return nil, errdefs.ErrInvalidArgument.WithMessage(
			fmt.Sprintf("a query must be UTF-8 text of at most %d bytes", maxQueryBytes))
	}

	q := &Query{Until: noEnd, filters: map[string]nameFilter{}, omitsAccess: true}
	for _, part := range parts {
		for _, term := range splitTerms(part) {
			if err := q.addTerm(term); err != nil {
				return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("invalid term '%s': %s", term, err))
			}
		}
	}

	if q.Until < q.Since {
		return nil, errdefs.ErrInvalidArgument.WithMessage("the time range is empty: until is before since")
	}

	return q, nil
}

func splitTerms(s string) []string {
	var terms []string
	for s = strings.TrimSpace(s); s != ""; {
		m := syntax().term.FindStringSubmatch(s)
		terms = append(terms, m[1])
		s = s[len(m[0]):]
	}

	return terms
}

// TermsOfArgument returns the terms that a command-line argument stands for. The shell has removed the quotes of
// "timed out" and msg="timed out", so an argument with spaces gets them back, unless it is evidently a whole query.
func TermsOfArgument(arg string) []string {
	terms := splitTerms(arg)
	isQuery := slices.ContainsFunc(terms, func(term string) bool {
		term = strings.TrimPrefix(term, "-")
		m := syntax().filter.FindStringSubmatch(term)
		return m != nil && m[2] != ""
	})
	if len(terms) < 2 || isQuery {
		return terms
	}

	text := strings.TrimPrefix(arg, "-")
	if m := syntax().field.FindStringSubmatch(text); m != nil && !strings.Contains(m[2], "=") {
		text = m[2]
	}

	return []string{strings.TrimSuffix(arg, text) + `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(text) + `"`}
}

// unquote returns the text between quotes, in which \" and \\ are escapes, or s and false if s is not quoted.
func unquote(s string) (string, bool) {
	if !syntax().quoted.MatchString(s) {
		return s, false
	}

	return strings.NewReplacer(`\\`, `\`, `\"`, `"`).Replace(s[1 : len(s)-1]), true
}

func (q *Query) addTerm(s string) error {
	exclude := len(s) > 1 && s[0] == '-'
	if exclude {
		s = s[1:]
	}

	if m := syntax().filter.FindStringSubmatch(s); m != nil {
		return q.addFilter(strings.ToLower(m[1]), m[2], exclude)
	}

	term, err := parseTextTerm(s)
	if err != nil {
		return err
	}

	term.exclude = exclude
	q.terms = append(q.terms, term)
	if !exclude && !bytes.ContainsFunc(term.whole, unicode.IsControl) { // AppendWords would drop color codes
		q.Words = AppendWords(q.Words, term.whole)
	}

	return nil
}

func (q *Query) addFilter(key, value string, exclude bool) error {
	value, _ = unquote(value)
	if value == "" {
		return errors.New("give a value right after the colon, or put the term in double quotes to search for it")
	}
	if key == "since" || key == "until" {
		return q.addTime(key, value, exclude)
	}

	value = strings.ToLower(value)
	if key == "stream" {
		streams, err := expandStreams(value)
		if err != nil {
			return err
		}
		value = streams
	}

	f := q.filters[key]
	for pattern := range strings.SplitSeq(value, ",") {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return errors.New("give a name, or a pattern such as shop_*")
		}

		if exclude {
			f.exclude = append(f.exclude, pattern)
		} else {
			f.include = append(f.include, pattern)
		}
	}

	q.filters[key] = f
	return nil
}

func (q *Query) addTime(key, value string, exclude bool) error {
	if exclude {
		return errors.New("a time cannot be excluded: use since or until")
	}

	t, err := time.Parse(time.RFC3339Nano, value)
	if err != nil {
		return errors.New("give a time such as 2026-12-20T08:00:00Z")
	}

	nanos := int64(t.Sub(time.Unix(0, 0))) // saturates, unlike UnixNano
	if key == "since" {
		q.Since = max(q.Since, nanos)
	} else {
		q.Until = min(q.Until, nanos)
	}

	return nil
}

func parseTextTerm(s string) (textTerm, error) {
	if text, ok := unquote(s); ok {
		return exactTerm([]byte(text)), nil
	}

	if len(s) > 2 && s[0] == '/' && s[len(s)-1] == '/' {
		re, err := regexp.Compile(s[1 : len(s)-1])
		return textTerm{matches: func(m *Matcher) bool { return re.Match(m.text) }}, err
	}

	if strings.Count(s, `"`) == 1 {
		return textTerm{}, errors.New(`a quote is not closed: write "some text", with \" for a quote in it`)
	}

	if m := syntax().field.FindStringSubmatch(s); m != nil {
		value, _ := unquote(m[2])
		return fieldTerm(m[1], value), nil
	}

	return wordTerm(s), nil
}
