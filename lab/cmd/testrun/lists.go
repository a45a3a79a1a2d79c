package main

import (
	"fmt"
	"slices"
	"strings"
)

// The lists of tests that are treated differently.
const (
	ciFile    = "test/ci.txt"    // left out by make test
	longFile  = "test/long.txt"  // left out by make test-ci too
	aloneFile = "test/alone.txt" // given the whole machine by make test-long
)

// These stand in place of a test.
const (
	raceOnly = "-race" // the package runs, but without the race detector
	allTests = "*"
)

// testList holds names of tests and subtests by their package's directory.
type testList map[string][]string

// parseList reads lines of the form "DIRECTORY TEST # comment". It refuses a test that does not exist.
func parseList(file, text string, packages []pkg) (testList, error) {
	list := testList{}
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		if len(fields) != 2 {
			return nil, fmt.Errorf("%s:%d: want a directory and a test, got %q", file, i+1, line)
		}

		dir, name := fields[0], fields[1]
		top, _, _ := strings.Cut(name, "/")
		at := slices.IndexFunc(packages, func(p pkg) bool { return p.dir == dir })
		switch {
		case at >= 0 && name == allTests:
			list[dir] = append(list[dir], packages[at].tests...)
		case at >= 0 && (name == raceOnly || slices.Contains(packages[at].tests, top)):
			list[dir] = append(list[dir], name)
		default:
			return nil, fmt.Errorf("%s:%d: %s has no test %s: correct or remove the line", file, i+1, dir, top)
		}
	}

	return list, nil
}
