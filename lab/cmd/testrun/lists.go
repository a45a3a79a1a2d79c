package main

import (
	"fmt"
	"slices"
	"strings"
)

// The lists of tests that are treated differently.
const (
	ciFile    = "test/ci.txt"    // left out by make quick and make test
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
		p, err := findPackage(packages, dir, name, allTests, raceOnly)
		switch {
		case err != nil:
			return nil, fmt.Errorf("%s:%d: %w", file, i+1, err)
		case name == allTests:
			list[dir] = append(list[dir], p.tests...)
		default:
			list[dir] = append(list[dir], name)
		}
	}

	return list, nil
}

// findPackage returns the package in dir. It fails unless name is a test of it, a subtest of one, or a keyword.
func findPackage(packages []pkg, dir, name string, keywords ...string) (pkg, error) {
	top, _, _ := strings.Cut(name, "/")
	for _, p := range packages {
		isKnown := slices.Contains(keywords, name) || slices.Contains(p.tests, top)
		if p.dir == dir && isKnown {
			return p, nil
		}
	}

	return pkg{}, fmt.Errorf("%s has no test %s: correct or remove the line", dir, top)
}
