package doctor

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/monitor/doctor"
)

func TestReportFitsATerminal(t *testing.T) {
	report := &doctor.Report{Findings: []doctor.Finding{{
		Check:  "container",
		Level:  doctor.Failure,
		Found:  "with crun, none starts: the runtime has failed",
		Remedy: "journalctl -u shoal",
	}}}
	const want = `CHECK      STATUS   FOUND
container  failure  with crun, none starts: the
                    runtime has failed
                    run: journalctl -u shoal
`
	var got strings.Builder
	if printReport(&got, report, 50); got.String() != want {
		t.Errorf("got\n%swant\n%s", &got, want)
	}
}

func TestOtherNodesCannotControlTheTerminal(t *testing.T) {
	const text = "b\x1b[2J"
	var got strings.Builder
	printReport(&got, &doctor.Report{Findings: []doctor.Finding{{Check: text, Found: text, Remedy: text}}}, 80)
	if strings.Contains(got.String(), "\x1b") {
		t.Errorf("got %q", &got)
	}
}
