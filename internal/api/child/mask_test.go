package child

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestValuesAreHiddenHoweverTheWritesAreSplit(t *testing.T) {
	m := newMask(func() []string { return []string{"hunt", "hunter2", "1", `a"b/c`, "first\r\nsecond"} })
	printed := "step 1: hunter2\n\"a\\\"b/c\" a%22b%2Fc\n> first\n> second\n" +
		strings.Repeat("hunter2", maxMaskedLine/4) + "\nend hunt"
	want := "step 1: ***\n\"***\" ***\n> ***\n> ***\n(a very long line is left out)\nend ***\n"

	for _, size := range []int{1, 5, len(printed)} {
		var got strings.Builder
		w := &maskedWriter{mask: m, w: &got}
		for part := range slices.Chunk([]byte(printed), size) {
			fmt.Fprintf(w, "%s", part)
		}

		w.flush()
		if got.String() != want {
			t.Errorf("in writes of %d bytes: got %.200q, want %q", size, got.String(), want)
		}
	}
}

func TestAReportHidesOldAndNewValues(t *testing.T) {
	value := "before"
	m := newMask(func() []string { return []string{value} })
	value = "after"

	got := m.hideInReport(shoalapi.ChildReport{Error: "before, after", Warnings: []string{"is after"}})
	if got.Error != "***, ***" || got.Warnings[0] != "is ***" {
		t.Errorf("got %+v, want neither value", got)
	}
}
