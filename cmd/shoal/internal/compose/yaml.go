package compose

import (
	"bytes"
	"errors"
	"regexp"
	"sort"
	"strconv"

	"github.com/docker/cli/cli/compose/loader"
	"go.yaml.in/yaml/v3"
)

// ParseYAML parses a Compose file as Docker's loader does, but reports a syntax error at the line where parsing
// fails. The parser itself reports the start of the enclosing mapping, often line 1.
func ParseYAML(text []byte) (map[string]any, error) {
	dict, err := loader.ParseYAML(text)
	if err == nil || !syntaxLine.MatchString(err.Error()) {
		return dict, err
	}

	lines := bytes.SplitAfter(text, []byte("\n"))
	// A prefix of the file fails with the same error if and only if it contains the mistake.
	badLine := sort.Search(len(lines), func(i int) bool {
		prefixErr := yaml.Unmarshal(bytes.Join(lines[:i+1], nil), &yaml.Node{})
		return prefixErr != nil && prefixErr.Error() == err.Error()
	})
	if badLine == len(lines) {
		return nil, err
	}

	return nil, errors.New(syntaxLine.ReplaceAllString(err.Error(), "yaml: line "+strconv.Itoa(badLine+1)+": "))
}

// syntaxLine matches the prefix of the parser's syntax errors.
var syntaxLine = regexp.MustCompile(`^yaml: line \d+: `)
