package main

import (
	"strings"
	"testing"
)

func TestAffectedTests(t *testing.T) {
	packages := exampleSuite(true).packages
	rules, err := parseAffected("# Why.\na b/c: TestChaos Slow # a comment\r\nb: TestPure Slow\n", packages)
	if err != nil {
		t.Fatal(err)
	}

	for files, want := range map[string]string{
		"a/x.go":         "Slow|TestChaos",
		"b/c/d/x.go":     "Slow|TestChaos|TestPure",
		"ab/x.go b.go a": "",
	} {
		if got := selectAffected(rules, strings.Fields(files)); got != want {
			t.Errorf("%s: got %q, want %q", files, got, want)
		}
	}

	for line, want := range map[string]string{"a TestPure": "want directories", "a: Gone": "no test", "a: (": "no test"} {
		if _, err := parseAffected(line, packages); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", line, err, want)
		}
	}
}
