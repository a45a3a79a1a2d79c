package cluster

import (
	"reflect"
	"slices"
	"testing"
)

func TestBehaviorOf(t *testing.T) {
	for _, c := range []struct {
		reading, corrections, behavior string
		want                           []string // the versions whose behaviors are on
	}{
		{"", "", "", nil},
		{"", "0.4", "0.5", nil},
		{"compose", "", "", []string{"0.3"}},
		{"compose", "", "0.5", []string{"0.3"}},
		{"compose", "0.5", "", []string{"0.3"}},
		{"compose", "0.4", "", []string{"0.3", "0.4"}},
		{"compose", "0.4", "0.5", []string{"0.3", "0.4", "0.5"}},
		{"compose", "0.4", "0.10", []string{"0.3", "0.4", "0.5"}},
	} {
		labels := map[string]string{LabelReading: c.reading, LabelCorrections: c.corrections, LabelBehavior: c.behavior}
		b := BehaviorOf(labels)
		for _, row := range b.describeFields() {
			if want := slices.Contains(c.want, row.Since); *row.field != want {
				t.Errorf("%v: got %t for %q, want %t", labels, *row.field, row.Summary, want)
			}
		}

		if n := testing.AllocsPerRun(10, func() { b = BehaviorOf(labels) }); n > 0 {
			t.Errorf("%v: got %v allocations, want none", labels, n)
		}
	}
}

func TestEveryBehaviorIsInTheTable(t *testing.T) {
	for field, value := range reflect.ValueOf(BehaviorAt(BehaviorVersion)).Fields() {
		if value.IsZero() {
			t.Errorf("no stack gets the behavior %s: add its row to describeFields", field.Name)
		}
	}
}
