package compose

import (
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"

	"shoal.dev/shoal/internal/lib/textfile"
)

// writtenVariable is a variable of an env file before its references are replaced.
type writtenVariable struct {
	// template is its value without quotes and escapes, for [cluster.Interpolate].
	template string
	// first and last tell where the file sets it. If a value has a reference, all that precede it have lower numbers.
	first, last int
}

// readTemplates returns the variables of an env file in Compose's syntax, as they are written.
//
// Only Compose's parser knows which $ the quotes protect, and it cannot be told to leave references alone. So each $
// becomes a reference of its own, a probe, which the parser replaces exactly where that $ would have had a meaning.
func readTemplates(text string) (map[string]writtenVariable, error) {
	const probeName, probe, active = "_", "${_}", "\x00"
	toTemplate := strings.NewReplacer(probe, "$$", active, "$")

	written, parsed, position := map[string]writtenVariable{}, map[string]string{}, 0
	collect := func() {
		position++
		for name, value := range parsed {
			w, exists := written[name]
			if !exists {
				w.first = position
			}
			w.template, w.last = toTemplate.Replace(value), position
			written[name] = w
		}
		clear(parsed)
	}

	lookup := func(name string) (string, bool) {
		collect()
		if name == probeName {
			return active, true
		}
		return active + "{" + name + "}", true // a line with only a name
	}

	text = strings.ReplaceAll(textfile.Decode([]byte(text)), "$", probe)
	err := dotenv.ParseWithFormat(strings.NewReader(text+"\n"), "", parsed, lookup, "")
	collect()
	return written, err
}

// listReferences returns the distinct names that a text in Compose's syntax refers to, in its order.
func listReferences(text string) (names []string) {
	seen := map[string]bool{"": true} // $$ has no name
	for _, m := range anyReference.FindAllStringSubmatch(text, -1) {
		if !seen[m[1]] {
			names, seen[m[1]] = append(names, m[1]), true
		}
	}
	return names
}
