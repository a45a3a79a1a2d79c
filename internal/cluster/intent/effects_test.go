package intent

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func listCells(row Effects) (cells []string) {
	for _, value := range reflect.ValueOf(row).Fields() {
		cells = append(cells, value.String())
	}
	return cells
}

func TestTheTableHasNoEmptyCell(t *testing.T) {
	source, err := os.ReadFile("intent.go")
	if err != nil {
		t.Fatal(err)
	}

	declared := regexp.MustCompile(`Reason = "(.+)"`).FindAllStringSubmatch(string(source), -1)
	if len(declared) != len(table) || len(declared) != len(Reasons) {
		t.Errorf("there are %d reasons, but %d rows and %d entries in Reasons", len(declared), len(table), len(Reasons))
	}

	for _, match := range declared {
		reason := Reason(match[1])
		if cells := listCells(table[reason]); slices.Contains(cells, "") || !slices.Contains(Reasons, reason) {
			t.Errorf("%s has the cells %q: fill them all, and list it in Reasons", reason, cells)
		}
	}
}

func TestTheArchitectureShowsTheTable(t *testing.T) {
	page, err := os.ReadFile("../../../ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}

	var want strings.Builder
	for _, reason := range Reasons {
		fmt.Fprintf(&want, "| %s |\n", strings.Join(listCells(table[reason]), " | "))
	}
	if !strings.Contains(string(page), want.String()) {
		t.Errorf("ARCHITECTURE.md lacks these rows:\n%s", &want)
	}
}

func TestAReasonOfALaterVersionMutesNothing(t *testing.T) {
	want := table[Serving]
	want.Word = "hibernating"
	if got := Reason("hibernating").Effects(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
