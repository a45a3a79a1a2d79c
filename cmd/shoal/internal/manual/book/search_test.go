package book

import (
	"os"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/docs"
)

func listReferences(results []Result) []string {
	var references []string
	for _, r := range results {
		references = append(references, r.Reference)
	}
	return references
}

func TestSearchFindsSynonyms(t *testing.T) {
	const guide = "# Apples\n\n## Server\n\n## VPS\n\n## Dead\n\n## Missing\n\n## Revert\n"
	index := loadSample("# Manual", guide).BuildIndex()
	for query, want := range map[string][]string{
		"servers": {"apples#server", "apples#vps"},
		"vps":     {"apples#vps", "apples#server"}, // the word as typed comes first
		"gone":    {"apples#dead", "apples#missing"},
		"died":    {"apples#dead"}, // "gone" is in both groups, but does not join them
		"go back": nil,             // a phrase only adds to a section that has matched a word
	} {
		checkEqual(t, query, listReferences(index.Search(query)), want)
	}
}

func TestSearchPrefersAHeadingThatBeginsWithTheQuery(t *testing.T) {
	const guide = "# Apples\n\n## A pip is stuck\n\nPip, pip.\n\n## Pips and cores\n\n### Pips in juice\n\nPip.\n"
	index := loadSample("# Manual", guide).BuildIndex()
	for query, want := range map[string][]string{
		"pips": {"apples#pips-and-cores", "apples#a-pip-is-stuck"}, // a subsection is not preferred
		"pip":  {"apples#a-pip-is-stuck", "apples#pips-in-juice"},
	} {
		checkEqual(t, query, listReferences(index.Search(query)), want)
	}
}

func TestSearchesInTroubleFindTheirSection(t *testing.T) {
	index := must(Load(docs.Pages)).BuildIndex()
	for line := range strings.Lines(string(must(os.ReadFile("testdata/searches.txt")))) {
		if strings.HasPrefix(line, "#") {
			continue
		}

		query, want, _ := strings.Cut(strings.TrimSpace(line), " => ")
		got := listReferences(index.Search(query))
		got = got[:min(len(got), 3)]
		if !slices.Contains(got, want) {
			t.Errorf("%s: got %v, want %s among them", query, got, want)
		}
	}
}
