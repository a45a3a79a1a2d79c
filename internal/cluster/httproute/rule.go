package httproute

import (
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

// maxRuleBytes limits a rule, and with it the parser's recursion.
const maxRuleBytes = 16 << 10

// Request holds the parts of an HTTP request that rules examine.
type Request struct {
	Host   string // as from [ParseHost]
	Path   string // decoded
	Query  string // as sent
	Method string
	Header map[string][]string
	Client netip.Addr
}

// Rule is a parsed condition on requests.
type Rule struct {
	Match func(*Request) bool
	// Covers is Match for a host and a path alone. It answers ifUnknown where more decides, such as a header or a
	// pattern, so true gives what the rule may match, and false what it is sure to. The host may be a wildcard, or ""
	// for one that no rule names.
	Covers func(host, path string, ifUnknown bool) bool
	// Prefixes lists the literal paths of the rule, including those that it excludes.
	Prefixes []string
	// Hosts and Paths list the names, wildcards and paths that the rule asks for.
	Hosts []string
	Paths []string
	// OnlyHosts means that the rule matches no host that Hosts does not cover.
	OnlyHosts bool
	// HostPatterns lists the arguments of HostRegexp. LimitsHosts is like OnlyHosts, but counts them too.
	HostPatterns []string
	LimitsHosts  bool
	// NamesClients means that the rule admits some requests by their client's address, and not only excludes some.
	NamesClients bool
	// OnlyClients lists subnets outside which the rule matches no client. It is nil if any client may match.
	OnlyClients []netip.Prefix
}

// ParseRule parses a rule in the syntax of Traefik 2 or 3, such as "Host(`a.org`) && !PathPrefix(`/admin`)".
func ParseRule(text string) (Rule, error) {
	if len(text) > maxRuleBytes {
		return Rule{}, fmt.Errorf("the rule has %d bytes, at most %d: split the router", len(text), maxRuleBytes)
	}

	p := &ruleParser{rest: strings.TrimSpace(text)}
	rule, err := p.parseOr()
	if err == nil && p.rest != "" {
		err = p.expected("&& or ||")
	}

	return rule, err
}

type ruleParser struct{ rest string }

// accept consumes token and the white space after it, if token comes next.
func (p *ruleParser) accept(token string) bool {
	rest, ok := strings.CutPrefix(p.rest, token)
	p.rest = strings.TrimSpace(rest)
	return ok
}

func (p *ruleParser) expected(what string) error {
	if p.rest == "" {
		return fmt.Errorf("expected %s at the end of the rule", what)
	}
	return fmt.Errorf("expected %s at %.30q", what, p.rest)
}

func (p *ruleParser) parseOr() (Rule, error)  { return p.parseList("||", p.parseAnd, either) }
func (p *ruleParser) parseAnd() (Rule, error) { return p.parseList("&&", p.parseTerm, both) }

func (p *ruleParser) parseList(operator string, parse func() (Rule, error), join func(a, b Rule) Rule) (Rule, error) {
	rule, err := parse()
	for err == nil && p.accept(operator) {
		var next Rule
		next, err = parse()
		rule = join(rule, next)
	}
	return rule, err
}

func either(a, b Rule) Rule {
	var onlyClients []netip.Prefix
	if a.OnlyClients != nil && b.OnlyClients != nil {
		onlyClients = append(a.OnlyClients, b.OnlyClients...)
	}

	return Rule{
		Match: func(r *Request) bool { return a.Match(r) || b.Match(r) },
		Covers: func(host, path string, ifUnknown bool) bool {
			return a.Covers(host, path, ifUnknown) || b.Covers(host, path, ifUnknown)
		},
		Prefixes:     append(a.Prefixes, b.Prefixes...),
		Hosts:        append(a.Hosts, b.Hosts...),
		Paths:        append(a.Paths, b.Paths...),
		OnlyHosts:    a.OnlyHosts && b.OnlyHosts,
		HostPatterns: append(a.HostPatterns, b.HostPatterns...),
		LimitsHosts:  a.LimitsHosts && b.LimitsHosts,
		NamesClients: a.NamesClients || b.NamesClients,
		OnlyClients:  onlyClients,
	}
}

func both(a, b Rule) Rule {
	return Rule{
		Match: func(r *Request) bool { return a.Match(r) && b.Match(r) },
		Covers: func(host, path string, ifUnknown bool) bool {
			return a.Covers(host, path, ifUnknown) && b.Covers(host, path, ifUnknown)
		},
		Prefixes:     append(a.Prefixes, b.Prefixes...),
		Hosts:        append(a.Hosts, b.Hosts...),
		Paths:        append(a.Paths, b.Paths...),
		OnlyHosts:    a.OnlyHosts || b.OnlyHosts,
		HostPatterns: append(a.HostPatterns, b.HostPatterns...),
		LimitsHosts:  a.LimitsHosts || b.LimitsHosts,
		NamesClients: a.NamesClients || b.NamesClients,
		OnlyClients:  append(a.OnlyClients, b.OnlyClients...),
	}
}

func (p *ruleParser) parseTerm() (Rule, error) {
	if p.accept("!") {
		inner, err := p.parseTerm()
		return Rule{
			Match:    func(r *Request) bool { return !inner.Match(r) },
			Covers:   func(host, path string, ifUnknown bool) bool { return !inner.Covers(host, path, !ifUnknown) },
			Prefixes: inner.Prefixes,
		}, err
	}

	if p.accept("(") {
		inner, err := p.parseOr()
		if err == nil && !p.accept(")") {
			err = p.expected(")")
		}
		return inner, err
	}

	name := strings.TrimSuffix(p.rest, strings.TrimLeftFunc(p.rest, unicode.IsLetter))
	if name == "" || !p.accept(name) || !p.accept("(") {
		return Rule{}, p.expected("a matcher such as Host(`www.example.org`)")
	}

	rule, err := p.parseArguments(name)
	if err == nil && !p.accept(")") {
		err = p.expected(")")
	}

	return rule, err
}

// parseArguments parses the arguments of a matcher. Several values are alternatives, as in Traefik 2.
func (p *ruleParser) parseArguments(matcher string) (Rule, error) {
	switch strings.ToLower(matcher) {
	case "header", "headers", "headerregexp", "headersregexp", "query", "queryregexp":
		return p.parsePair(matcher)
	}

	return p.parseList(",", func() (Rule, error) {
		value, err := p.parseString()
		if err != nil {
			return Rule{}, err
		}
		return newMatcher(matcher, value)
	}, either)
}

func (p *ruleParser) parsePair(matcher string) (Rule, error) {
	var args []string
	for len(args) == 0 || p.accept(",") {
		arg, err := p.parseString()
		if err != nil {
			return Rule{}, err
		}
		args = append(args, arg)
	}

	return newPairMatcher(matcher, args)
}

func (p *ruleParser) parseString() (string, error) {
	quoted, err := strconv.QuotedPrefix(p.rest)
	if err != nil || quoted[0] == '\'' {
		return "", p.expected("a value in backticks")
	}

	p.accept(quoted)
	return strconv.Unquote(quoted)
}

func newMatcher(name, value string) (Rule, error) {
	switch strings.ToLower(name) {
	case "host":
		return newHostMatcher(value)
	case "hostregexp":
		re, err := regexp.Compile("(?i)" + expandHostTemplate(value))
		match := func(r *Request) bool { return re.MatchString(r.Host) }
		covers := func(host, _ string, ifUnknown bool) bool {
			if host == "" || IsWildcard(host) {
				return ifUnknown
			}
			return re.MatchString(host)
		}
		return Rule{
			Match:        match,
			Covers:       covers,
			HostPatterns: []string{value},
			LimitsHosts:  true,
		}, err
	case "path":
		return newPathMatcher(value, func(r *Request) bool { return r.Path == value })
	case "pathprefix":
		return newPathMatcher(value, func(r *Request) bool { return strings.HasPrefix(r.Path, value) })
	case "pathregexp":
		re, err := regexp.Compile(value)
		rule := newCondition(func(r *Request) bool { return re.MatchString(r.Path) })
		rule.Paths = []string{value}
		return rule, err
	case "method":
		return newCondition(func(r *Request) bool { return strings.EqualFold(r.Method, value) }), nil
	case "clientip":
		subnet, err := ParseSubnet(value)
		rule := newCondition(func(r *Request) bool { return subnet.Contains(r.Client) })
		rule.NamesClients = true
		if subnet.Bits() > 0 {
			rule.OnlyClients = []netip.Prefix{subnet}
		}
		return rule, err
	}

	return Rule{}, fmt.Errorf("the edge does not support the matcher %s: "+
		"use Host, HostRegexp, Path, PathPrefix, PathRegexp, Method, Header, HeaderRegexp, Query, QueryRegexp or "+
		"ClientIP", name)
}

// newCondition returns a rule that a literal host and path do not decide.
func newCondition(match func(*Request) bool) Rule {
	return Rule{Match: match, Covers: func(_, _ string, ifUnknown bool) bool { return ifUnknown }}
}

// coverExactly returns the [Rule.Covers] of a matcher that looks only at the host or the path.
func coverExactly(match func(*Request) bool) func(host, path string, ifUnknown bool) bool {
	return func(host, path string, _ bool) bool { return match(&Request{Host: host, Path: path}) }
}

func newPathMatcher(path string, match func(*Request) bool) (Rule, error) {
	rule := Rule{
		Match:    match,
		Covers:   coverExactly(match),
		Paths:    []string{path},
		Prefixes: []string{path},
	}
	return rule, checkPath(path)
}

func newHostMatcher(pattern string) (Rule, error) {
	host, err := ParseHostPattern(pattern)
	match := func(r *Request) bool { return r.Host == host }
	if IsWildcard(host) {
		match = func(r *Request) bool { return WildcardFor(r.Host) == host }
	}
	return Rule{
		Match:       match,
		Covers:      coverExactly(match),
		Hosts:       []string{host},
		OnlyHosts:   true,
		LimitsHosts: true,
	}, err
}

func checkPath(path string) error {
	switch {
	case !strings.HasPrefix(path, "/"):
		return fmt.Errorf("path %q must start with /", path)
	case strings.Contains(path, "{"):
		return fmt.Errorf("path %q has a placeholder: use PathRegexp", path)
	case strings.Contains(path, "%"):
		return fmt.Errorf("path %q is percent-encoded: write the characters themselves", path)
	}
	return nil
}

// expandHostTemplate turns a template of Traefik 2, such as {sub:[a-z]+}.example.org, into a regular expression. It
// returns other text unchanged.
func expandHostTemplate(text string) string {
	placeholder := regexp.MustCompile(`\{[A-Za-z_][\w-]*(?::((?:[^{}]|\{[^{}]*\})+))?\}`)
	matches := placeholder.FindAllStringSubmatchIndex(text, -1)
	if matches == nil || strings.Contains(text, `\p{`) {
		return text
	}

	expr, end := "^", 0
	for _, m := range matches {
		pattern := `[^.]+`
		if m[2] >= 0 {
			pattern = text[m[2]:m[3]]
		}

		expr += regexp.QuoteMeta(text[end:m[0]]) + "(?:" + pattern + ")"
		end = m[1]
	}

	return expr + regexp.QuoteMeta(text[end:]) + "$"
}
