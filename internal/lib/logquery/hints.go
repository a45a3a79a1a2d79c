package logquery

import (
	"fmt"
	"regexp"
	"strings"
)

// habits holds the terms of other query languages, which are plain words here, and what to write instead. The advice
// may use the pattern's groups.
var habits = []struct{ pattern, advice string }{
	{`^([\w@.-]+)!=(.+)$`, "for lines without that, write -- -$1=$2"},
	{`^[\w@.-]+[<>]=?\d+$`, `numbers are not compared: use a regular expression, such as '/status\W+5\d\d/'`},
	{`^/(.+)/i$`, "for a regular expression in any case, write '/(?i)$1/'"},
	{`^([a-zA-Z_][\w.-]*):([^/:]+)$`, "for a field, write $1=$2"},
	{`^(OR|\|\|?)$`, "all terms must match: for either, write '/one|other/'"},
	{`^".+ OR .+"$`, "for either, write '/one|other/'"},
	{`^".+ AND .+"$`, "for both, give each as an argument of its own"},
	{`^\w+(\|\w+)+$`, "for either, write '/$0/'"},
	{`^(AND|&&)$`, "all terms must match anyway: leave it out"},
	{`^NOT$`, "for lines without a term, write -- -TERM"},
	{`^([\w@.-]+)=(\w+)\*$`, `for the start of a value, write '/$1\W+$2/'`},
	{`^\*?([^*"/]+)\*$|^\*([^*"/]+)$`, `for part of a word, write '"$1$2"'`},
	{`^(?i:oom|killed|oomkilled)$`, "a kill for lack of memory is in no task's log: see 'shoal top --since 1d'"},
}

// Hints explains the terms of a query that may not mean what their writer thought. It is for a search without matches.
func Hints(parts ...string) []string {
	var hints []string
	for _, term := range splitTerms(strings.Join(parts, " ")) {
		if syntax().filter.MatchString(term) {
			continue
		}

		for _, h := range habits {
			if re := regexp.MustCompile(h.pattern); re.MatchString(term) {
				advice := re.ReplaceAllString(term, h.advice)
				hints = append(hints, fmt.Sprintf("'%s' was searched as text; %s", term, advice))
				break
			}
		}
	}

	return hints
}
