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

// formatTable returns the manual's table of the differences in the mode swarm, or else in the mode compose.
func formatTable(swarm bool) string {
	var table strings.Builder
	if swarm {
		table.WriteString("| | Docker Swarm | Shoal |\n")
	} else {
		table.WriteString("| | `docker compose up` | `shoal deploy` |\n")
	}
	table.WriteString("|---|---|---|\n")

	for _, a := range judge.Allowed {
		if a.HoldsIn(swarm) {
			fmt.Fprintf(&table, "| %s | %s | %s |\n", a.Topic, a.Docker, a.Shoal)
		}
	}
	return table.String()
}

// TestManualHasTheDifferences keeps both tables of the page equal to judge.Allowed.
func TestManualHasTheDifferences(t *testing.T) {
	const name = "docs/reference/differences.md"
	page, err := os.ReadFile("../../" + name)
	check(t, err)

	for _, swarm := range []bool{false, true} {
		// The empty line after the table rules out further rows.
		if table := formatTable(swarm); !strings.Contains(string(page), table+"\n") {
			t.Errorf("%s must have this table:\n%s", name, table)
		}
	}
}
