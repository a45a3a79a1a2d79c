package deploy_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

// deployLimitsPage lists the mutants that may do harm, in a comment below the limits that explain them.
const deployLimitsPage = "docs/reference/deploy-rules.md"

// deployLimit is one pattern of that page. It matches the beginning of a mutant's name, with or without the project.
type deployLimit struct {
	text      string // * stands for anything
	pattern   *regexp.Regexp
	wasNeeded atomic.Bool
}

func readDeployLimits(t *testing.T) (limits []*deployLimit) {
	page, err := os.ReadFile("../../../" + deployLimitsPage)
	if err != nil {
		t.Fatal(err)
	}

	_, mistakes, found := strings.Cut(string(page), "\n<!-- Mutants ")
	if !found {
		t.Fatalf("%s lacks the comment that lists the mutants", deployLimitsPage)
	}

	code := regexp.MustCompile("`([^`]+)`")
	for line := range strings.Lines(mistakes) {
		if !strings.HasPrefix(line, "| ") {
			continue
		}

		for _, match := range code.FindAllStringSubmatch(line[strings.LastIndex(line, "| "):], -1) {
			pattern := regexp.MustCompile(`^(\S+ )?` + strings.ReplaceAll(regexp.QuoteMeta(match[1]), `\*`, ".*"))
			limits = append(limits, &deployLimit{text: match[1], pattern: pattern})
		}
	}

	return limits
}

// useDeployLimit reports whether a limit matches a mutant, and marks the first such limit as needed.
func useDeployLimit(limits []*deployLimit, mutant string) bool {
	for _, limit := range limits {
		if limit.pattern.MatchString(mutant) {
			limit.wasNeeded.Store(true)
			return true
		}
	}
	return false
}

func TestDeployLimitsNameMutants(t *testing.T) {
	var names []string
	for _, p := range listMutatedProjects() {
		for _, m := range p.listMutations(t) {
			names = append(names, m.Name)
		}
	}

	for _, limit := range readDeployLimits(t) {
		if !slices.ContainsFunc(names, limit.pattern.MatchString) {
			t.Errorf("%s lists `%s`, which matches none of %d mutants", deployLimitsPage, limit.text, len(names))
		}
	}
}
