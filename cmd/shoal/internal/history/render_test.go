package history

import (
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

func TestReport(t *testing.T) {
	now := time.Date(2026, 12, 20, 9, 0, 0, 0, time.FixedZone("", 3600))
	sections, err := planSections(options{sort: "Memory"})
	if err != nil {
		t.Fatal(err)
	}

	summary := usage.EmptyRow()
	summary[usage.TaskCount] = 1
	summary[usage.Memory], summary[usage.MemoryPeak] = 1.5*(1<<30), 8<<30
	sections[0].Result = usage.Result{
		Start: now.Add(-11 * time.Hour).UTC(),
		End:   now.Add(-3 * time.Hour).UTC(),
		Step:  2 * 3600,
		Series: []usage.Series{{
			Subject: usage.Subject{Name: "report"},
			Summary: summary,
			Values:  map[string][]usage.Value{"memory_peak": {4 << 30, 8 << 30, usage.Unknown(), 0}},
		}},
		Kills: []usage.Kill{{Subject: usage.Subject{Name: "report.1", Node: "n\x1b[2J"}, At: now.Add(-7 * time.Hour)}},
	}

	var got strings.Builder
	writeReport(&got, sections, true, now)
	want := `
8 GiB ┤               ███████████████
      ┤               ███████████████
      ┤               ███████████████
      ┤██████████████████████████████
      ┤██████████████████████████████
    0 ┤██████████████████████████████               ▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁
       22:00 ─────────────────────memory───────────────────── 06:00

SERVICE  TASKS  CPU mean/peak  MEMORY mean/peak  22:00 ─memory─ 06:00
report   1      -              1.5 / 8 GiB       ▄▄▄▄▄█████     ▁▁▁▁▁

02:00  report.1 on n [2J was killed: out of memory
The peaks above are of samples, which miss a spike of a few seconds.
`
	if got.String() != want[1:] {
		t.Errorf("got\n%s\nwant%s", &got, want)
	}
}

func TestMeasuresChooseSections(t *testing.T) {
	for o, want := range map[options]usage.Kind{
		{measure: "disk"}:                   usage.Nodes,
		{sort: "limit-peak"}:                usage.Services,
		{measure: "throttled", name: "web"}: usage.Tasks,
	} {
		if got, err := planSections(o); err != nil || len(got) != 1 || got[0].kind != want {
			t.Errorf("%+v: %v, %v", o, got, err)
		}
	}

	_, err := planSections(options{sort: "ram"})
	if err == nil || !strings.Contains(err.Error(), `"ram": choose from cpu, memory`) {
		t.Errorf("unknown measure: %v", err)
	}
}
