package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func applyChanges(t *testing.T, s VariableSet, changes ...VariableChange) VariableSet {
	t.Helper()
	for _, change := range changes {
		var err error
		s, err = s.Apply(change, "anna", time.Time{})
		if err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func TestVariableChangesAreChecked(t *testing.T) {
	port := map[string]string{"PORT": "hunter2"}
	s := applyChanges(t, VariableSet{}, VariableChange{File: "a.env", Set: port}, VariableChange{File: "b.env", Set: port})

	var many []string
	for i := range MaxVariables - 1 {
		many = append(many, fmt.Sprint("V", i))
	}

	for want, change := range map[string]VariableChange{
		"several files (a.env, b.env)": {Set: port},
		"invalid variable name":        {Remove: []string{"A=hunter2"}},
		"invalid path":                 {File: "./a.env"},
		"not UTF-8":                    {Set: map[string]string{"A": "hunter2\x00"}},
		"given twice":                  {Set: port, Remove: []string{"PORT"}},
		"is not stored":                {Remove: []string{"A"}},
		"64 KiB":                       {Set: map[string]string{"A": strings.Repeat("x", MaxVariablesSize)}},
		"500 variables, not 501":       {Generate: many},
	} {
		_, err := s.Apply(change, "anna", time.Time{})
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("got the error %q, want %q and no value", got, want)
		}
	}
}

func TestRevertKeepsLaterChangesOfVariables(t *testing.T) {
	first := applyChanges(t, VariableSet{}, VariableChange{Set: map[string]string{"A": "1", "B": "1", "C": "1"}})
	failed := applyChanges(t, first,
		VariableChange{Set: map[string]string{"A": "2", "B": "2", "D": "2"}, Remove: []string{"C"}})
	later := applyChanges(t, failed, VariableChange{Set: map[string]string{"B": "3", "E": "3"}})

	got := ""
	for _, v := range later.Revert(VariablesUndo{Number: failed.Number, Before: first.Variables}).Variables {
		got += v.Name + v.Value
	}
	if want := "A1B3C1E3"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
