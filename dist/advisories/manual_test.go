package main

import (
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

func TestManualNamesTheCarriedVersions(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/runtimes.md")
	if err != nil {
		t.Fatal(err)
	}
	queries, err := listQueries(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}

	for _, q := range queries {
		name := strings.TrimSuffix(path.Base(q.Package.Name), ".git")
		row := regexp.MustCompile(`(?m)^\| ` + name + ` \|.*`).FindString(string(page))
		if !strings.Contains(row, "| "+q.Version+" |") {
			t.Errorf("the table of versions has %q, want %s %s", row, name, q.Version)
		}
	}
}
