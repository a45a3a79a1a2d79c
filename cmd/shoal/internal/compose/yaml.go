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

// ParseYAML reads a Compose file as Docker's loader does. An error of syntax names the line where reading stops: the
// parser itself names where the mapping begins that the mistake is in, which is often the file's first line.
func ParseYAML(text []byte) (map[string]any, error) {
	dict, err := loader.ParseYAML(text)
	if err == nil || !syntaxLine.MatchString(err.Error()) {
		return dict, err
	}

	lines := bytes.SplitAfter(text, []byte("\n"))
	// A part of the file fails with the same words if and only if it has the mistake in it.
	stops := sort.Search(len(lines), func(i int) bool {
		part := yaml.Unmarshal(bytes.Join(lines[:i+1], nil), &yaml.Node{})
		return part != nil && part.Error() == err.Error()
	})
	if stops == len(lines) {
		return nil, err
	}

	return nil, errors.New(syntaxLine.ReplaceAllString(err.Error(), "yaml: line "+strconv.Itoa(stops+1)+": "))
}

// syntaxLine begins the parser's errors of syntax.
var syntaxLine = regexp.MustCompile(`^yaml: line \d+: `)
