package twin

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"shoal.dev/shoal/compat/twin/judge"
)

// findAllowance returns the entry that allows a line "CASE STAGE SERVICE NAME: DOCKER'S VALUE => SHOAL'S VALUE".
func findAllowance(line string, asStack bool) *judge.Allowance {
	for _, a := range judge.Allowed {
		if a.Lines != "" && a.HoldsIn(asStack) && regexp.MustCompile(a.Lines+"$").MatchString(line) {
			return a
		}
	}
	return nil
}

func readReference(t *testing.T) string {
	page, err := os.ReadFile("../../docs/reference/compose.md")
	check(t, err)
	return string(page)
}

func formatRows(swarm bool) string {
	var rows strings.Builder
	for _, a := range judge.Allowed {
		if a.HoldsIn(swarm) {
			fmt.Fprintf(&rows, "| %s | %s | %s |\n", a.Topic, a.Docker, a.Shoal)
		}
	}
	return rows.String()
}

func TestManualHasTheDifferences(t *testing.T) {
	table := "| | `docker compose up` | `shoal deploy` |\n|---|---|---|\n" + formatRows(false)
	if !strings.Contains(readReference(t), table+"\n") {
		t.Errorf("docs/reference/compose.md must have this table:\n%s", table)
	}

	// That table also has rows about the routing mesh, which the twins cannot compare.
	guide, err := os.ReadFile("../../docs/guides/moving.md")
	check(t, err)
	if rows := formatRows(true); !strings.Contains(string(guide), rows) {
		t.Errorf("the differences from Docker Swarm in docs/guides/moving.md must have these rows:\n%s", rows)
	}
}
