package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

const affectedFile = "test/affected.txt"

// affectedTests says which long tests a change in some directories can affect.
type affectedTests struct{ dirs, patterns []string }

// parseAffected reads lines of the form "DIRECTORY...: PATTERN... # comment". Each pattern must match a test.
func parseAffected(text string, packages []pkg) (rules []affectedTests, err error) {
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		if strings.TrimSpace(line) == "" {
			continue
		}

		dirs, patterns, _ := strings.Cut(line, ":")
		rule := affectedTests{strings.Fields(dirs), strings.Fields(patterns)}
		if len(rule.dirs) == 0 || len(rule.patterns) == 0 {
			return nil, fmt.Errorf("%s:%d: want directories, a colon and patterns, got %q", affectedFile, i+1, line)
		}

		for _, pattern := range rule.patterns {
			if !matchesAnyTest(pattern, packages) {
				return nil, fmt.Errorf("%s:%d: no test matches %s: correct or remove it", affectedFile, i+1, pattern)
			}
		}
		rules = append(rules, rule)
	}
	return rules, nil
}

func matchesAnyTest(pattern string, packages []pkg) bool {
	re, err := regexp.Compile(pattern)
	hasMatch := func(p pkg) bool { return slices.ContainsFunc(p.tests, re.MatchString) }
	return err == nil && slices.ContainsFunc(packages, hasMatch)
}

// selectAffected returns the pattern of the tests that changes to these files can affect, or "" if there are none.
func selectAffected(rules []affectedTests, files []string) string {
	hasChanged := func(dir string) bool {
		return slices.ContainsFunc(files, func(file string) bool { return strings.HasPrefix(file, dir+"/") })
	}

	var patterns []string
	for _, rule := range rules {
		if slices.ContainsFunc(rule.dirs, hasChanged) {
			patterns = append(patterns, rule.patterns...)
		}
	}

	slices.Sort(patterns)
	return strings.Join(slices.Compact(patterns), "|")
}

// listChangedFiles returns the files that differ from where this branch left base, including new ones.
func listChangedFiles(ctx context.Context, base string) (files []string, err error) {
	for _, args := range [][]string{
		{"diff", "--name-only", "--no-renames", "--merge-base", base, "--"},
		{"ls-files", "--others", "--exclude-standard"},
	} {
		out, err := command(ctx, append([]string{"git"}, args...)...).Output()
		if err != nil {
			return nil, fmt.Errorf("listing the changes since %s: %w", base, err)
		}
		files = append(files, strings.Split(string(out), "\n")...)
	}
	return files, nil
}

// readAffected reads the repository's rules. It refuses a directory that does not exist.
func readAffected(packages []pkg) ([]affectedTests, error) {
	text, err := os.ReadFile(affectedFile)
	if err != nil {
		return nil, err
	}

	rules, err := parseAffected(string(text), packages)
	for _, rule := range rules {
		for _, dir := range rule.dirs {
			if _, err := os.Stat(dir); err != nil {
				return nil, fmt.Errorf("%s: %w", affectedFile, err)
			}
		}
	}
	return rules, err
}
