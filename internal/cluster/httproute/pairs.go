package httproute

import (
	"fmt"
	"net/textproto"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// newPairMatcher returns a matcher whose arguments are a name and a value: of a header, or of a query's parameter.
func newPairMatcher(matcher string, args []string) (Rule, error) {
	kind, isRegexp := strings.CutSuffix(strings.ToLower(matcher), "regexp")
	if kind == "query" && !isRegexp && strings.Contains(args[0], "=") {
		return newQueryMatcherV2(args)
	}
	if kind == "query" && len(args) == 1 { // as in ?mobile
		args, isRegexp = append(args, ""), false
	}
	if len(args) != 2 {
		return Rule{}, fmt.Errorf("%s needs a name and a value", matcher)
	}

	accepts := func(value string) bool { return value == args[1] }
	if isRegexp {
		re, err := regexp.Compile(args[1])
		if err != nil {
			return Rule{}, err
		}
		accepts = re.MatchString
	}

	if kind == "query" {
		return newQueryMatcher(args[0], accepts), nil
	}

	name := textproto.CanonicalMIMEHeaderKey(args[0])
	match := func(r *Request) bool { return slices.ContainsFunc(r.Header[name], accepts) }
	return newCondition(match), nil
}

// newQueryMatcherV2 reads Query(`a=1`, `b=`) as Traefik 2 does: all must match, and an empty value matches any.
func newQueryMatcherV2(pairs []string) (Rule, error) {
	all := newCondition(func(*Request) bool { return true })
	for _, pair := range pairs {
		name, want, ok := strings.Cut(pair, "=")
		if !ok || strings.Contains(pair, "{") {
			return Rule{}, fmt.Errorf("query %q is not NAME=VALUE: for a pattern, use QueryRegexp", pair)
		}

		all = both(all, newQueryMatcher(name, func(value string) bool { return want == "" || value == want }))
	}
	return all, nil
}

// newQueryMatcher does without [url.ParseQuery], which drops malformed and surplus parameters that a task may read.
func newQueryMatcher(name string, accepts func(string) bool) Rule {
	match := func(r *Request) bool {
		for pair := range strings.SplitSeq(r.Query, "&") {
			key, value, _ := strings.Cut(pair, "=")
			if unescapeQuery(key) == name && accepts(unescapeQuery(value)) {
				return true
			}
		}
		return false
	}
	return newCondition(match)
}

func unescapeQuery(text string) string {
	if plain, err := url.QueryUnescape(text); err == nil {
		return plain
	}
	return text
}
