package cluster

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"
)

// changeOf returns the change of .env that words such as A=1 and B=$A describe. A word without = removes a variable.
func changeOf(words string) VariableChange {
	c := VariableChange{Set: map[string]string{}, Templates: map[string]*VariableTemplate{}}
	for word := range strings.FieldsSeq(words) {
		name, value, hasValue := strings.Cut(word, "=")
		if !hasValue {
			c.Remove = append(c.Remove, name)
			continue
		}

		c.Set[name] = value
		if strings.Contains(value, "$") {
			t := &VariableTemplate{Text: value}
			for _, source := range regexp.MustCompile(`[A-Z]\d*`).FindAllString(value, -1) {
				t.References = append(t.References, VariableReference{Name: source, Files: []string{DotEnv}})
			}
			c.Set[name], c.Templates[name] = "", t
		}
	}
	return c
}

// checkValues compares a set with words of the form NAME=VALUE@CHANGED_IN.
func checkValues(t *testing.T, s VariableSet, want string) {
	t.Helper()
	var words []string
	for _, v := range s.Variables {
		words = append(words, fmt.Sprintf("%s=%s@%d", v.Name, v.Value, v.ChangedIn))
	}
	if got := strings.Join(words, " "); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDependentsChangeWithTheirSource(t *testing.T) {
	imported := changeOf("A=$B/a B=$P/b C=${Q:-c} P=1")
	first := applyChanges(t, VariableSet{}, imported, imported)
	checkValues(t, first, "A=1/b/a@1 B=1/b@1 C=c@1 P=1@1")

	second := applyChanges(t, first, changeOf("P=2"))
	checkValues(t, second, "A=2/b/a@2 B=2/b@2 C=c@1 P=2@2")
	checkValues(t, first, "A=1/b/a@1 B=1/b@1 C=c@1 P=1@1")
	if got := fmt.Sprint(first.ListDependents(changeOf("P=2"), second)); got != "[A B]" {
		t.Errorf("got the dependents %s, want [A B]", got)
	}
	if got := fmt.Sprint(second.WithSources([]VariableID{{DotEnv, "A"}})); got != "[A B P]" {
		t.Errorf("got the sources %s, want [A B P]", got)
	}

	if got := fmt.Sprint(second.WithReferrers([]VariableID{{DotEnv, "P"}, {DotEnv, "Q"}})); got != "[P Q B C A]" {
		t.Errorf("got the referrers %s, want [P Q B C A]", got)
	}

	// A plain value replaces the template, also if it is the same.
	third := applyChanges(t, second, changeOf("B=2/b"), changeOf("P=3 Q=q"))
	checkValues(t, third, "A=2/b/a@2 B=2/b@3 C=q@4 P=3@4 Q=q@4")
}

func TestAFallbackLastsUntilItsNameIsStored(t *testing.T) {
	imported := changeOf("A=${P:-none}")
	imported.Templates["A"].References[0].Fallback = new("local")
	s := applyChanges(t, VariableSet{}, imported)
	checkValues(t, s, "A=local@1")
	checkValues(t, applyChanges(t, s, changeOf("P=local"), changeOf("P")), "A=none@3")
	checkValues(t, applyChanges(t, s, changeOf("Q=1")), "A=local@1 Q=1@2")
}

func TestBadTemplatesAreRefused(t *testing.T) {
	doubling := "D0=hunter2"
	for i := range 60 {
		doubling += fmt.Sprintf(" D%d=$D%d$D%[2]d", i+1, i)
	}

	s := applyChanges(t, VariableSet{}, changeOf("A=${B:-hunter2} C=$P P=hunter2 R=${S:?hunter2} S=1"))
	for words, want := range map[string]string{
		"B=$A":         "refer to each other (A -> B -> A)",
		"E=$E":         "(E -> E)",
		"P":            "variable C still refers to P",
		"S=":           "requires a value for S",
		"E=${hunter2":  "invalid ${...}",
		"E=${F:-hunt2": "invalid ${...}",
		doubling:       "more than 64 KiB",

		"E=" + strings.Repeat("${F:-", 30) + strings.Repeat("}", 30): "nests more than 20",
		"P=" + strings.Repeat("x", MaxVariablesSize/2):               "can store 64 KiB",
	} {
		_, err := s.Apply(changeOf(words), "anna", time.Time{})
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "hunt") {
			t.Errorf("%.40s: got the error %q, want %q and no value", words, got, want)
		}
	}
	checkValues(t, applyChanges(t, s, changeOf("C P R S")), "A=hunter2@1")
}

func TestRevertExpandsTemplatesAgain(t *testing.T) {
	first := applyChanges(t, VariableSet{}, changeOf("A=$P B=$P$Q P=p Q=q"))
	failed := applyChanges(t, first, changeOf("P=bad"))
	checkValues(t, failed.Revert(*failed.UndoTo(first)), "A=p@1 B=pq@1 P=p@1 Q=q@1")

	later := applyChanges(t, failed, changeOf("Q=new"))
	checkValues(t, later.Revert(*failed.UndoTo(first)), "A=p@1 B=pnew@4 P=p@1 Q=new@3")
}

func TestRestoreKeepsTheTemplatesThatStillFit(t *testing.T) {
	first := applyChanges(t, VariableSet{}, changeOf("A=$P B=${Q:-b} P=old"))
	later := applyChanges(t, first, changeOf("C=$P P=new Q=q"))
	restored, err := later.Restore(first.Variables, "anna", time.Time{})
	if err != nil {
		t.Fatal(err)
	}

	checkValues(t, restored, "A=old@3 B=b@3 C=old@3 P=old@3 Q=q@2")
	checkValues(t, applyChanges(t, restored, changeOf("P=1 Q=2")), "A=1@4 B=b@3 C=1@4 P=1@4 Q=2@4")
}

func FuzzInterpolate(f *testing.F) {
	f.Add("$A$$${B:-${C:+x}}${A?}$")
	f.Fuzz(func(t *testing.T, text string) {
		lookup := func(name string) (string, bool) { return "$A", name == "A" }
		if value, _, err := Interpolate(text, lookup); err == nil && len(value) > MaxVariablesSize {
			t.Errorf("got %d bytes, want at most %d", len(value), MaxVariablesSize)
		}

		value, _, err := Interpolate(strings.ReplaceAll(text, "$", "$$"), lookup)
		if len(text) <= MaxVariablesSize && (err != nil || value != text) {
			t.Errorf("got %q and the error %v for the escaped text, want %q", value, err, text)
		}
	})
}
