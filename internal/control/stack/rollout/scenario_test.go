package rollout_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/datadriven"

	"shoal.dev/shoal/internal/cluster"
)

// mode is a compatibility mode, as the labels that a client gives to each service.
type mode struct {
	name   string
	labels map[string]string
}

var modes = []mode{
	{"swarm", nil},
	{"compose", map[string]string{cluster.LabelCompatMode: "compose"}},
}

// TestScenarios pins the decisions of a release. Each file is one way in which a service goes back, and
// testdata/README.md describes the commands. After an intended change, run the test with -rewrite and read the diff.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd != "scenario" {
				d.Fatalf(t, "got the directive %q, want scenario", d.Cmd)
			}
			return runInEachMode(t, d.Input)
		})
	})
}

// runInEachMode returns the transcripts of a script. Modes with the same transcript share one.
func runInEachMode(t *testing.T, script string) string {
	var transcripts []string
	modesOf := map[string][]string{}
	for _, m := range modes {
		var transcript string
		synctest.Test(t, func(t *testing.T) { transcript = newScene(t, m).run(script) })

		if !slices.Contains(transcripts, transcript) {
			transcripts = append(transcripts, transcript)
		}
		modesOf[transcript] = append(modesOf[transcript], m.name)
	}

	var out strings.Builder
	for _, transcript := range transcripts {
		fmt.Fprintf(&out, "== %s\n%s", strings.Join(modesOf[transcript], ", "), transcript)
	}
	return out.String()
}
