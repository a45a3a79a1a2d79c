package main

import (
	"fmt"
	"slices"
	"strings"
)

// longFile lists the tests that make test leaves out.
const longFile = "test/long.txt"

// raceOnly stands in place of a test: make test runs the package, but without the race detector.
const raceOnly = "-race"

// longTests holds names of tests and subtests by their package's directory.
type longTests map[string][]string

// parseLong reads lines of the form "DIRECTORY TEST # comment". It refuses a test that does not exist.
func parseLong(text string, packages []pkg) (longTests, error) {
	long := longTests{}
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		if len(fields) != 2 {
			return nil, fmt.Errorf("%s:%d: want a directory and a test, got %q", longFile, i+1, line)
		}

		dir, name := fields[0], fields[1]
		top, _, _ := strings.Cut(name, "/")
		hasIt := func(p pkg) bool { return p.dir == dir && (name == raceOnly || slices.Contains(p.tests, top)) }
		if !slices.ContainsFunc(packages, hasIt) {
			return nil, fmt.Errorf("%s:%d: %s has no test %s: correct or remove the line", longFile, i+1, dir, top)
		}

		long[dir] = append(long[dir], name)
	}

	return long, nil
}
