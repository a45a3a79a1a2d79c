package stack_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

// dirFromBase returns the change that makes DIR follow the variable BASE.
func dirFromBase(fallback *string) cluster.VariableChange {
	base := cluster.VariableReference{Name: "BASE", Files: []string{cluster.DotEnv}, Fallback: fallback}
	return cluster.VariableChange{
		Set: map[string]string{"DIR": ""},
		Templates: map[string]*cluster.VariableTemplate{
			"DIR": {Text: "${BASE:-/srv}/dir", References: []cluster.VariableReference{base}},
		},
	}
}

func TestASubmissionMustKnowTheDependentsOfItsChange(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.changeAs(r.asAdmin(), dirFromBase(nil))

		s := r.readingDir(part("web", 1))
		s.VariableChange = &cluster.VariableChange{Set: map[string]string{"BASE": "/new"}}
		r.wantRefusal(r.asAdmin(), s, "also changes variable DIR")

		s.VariableChange.Dependents = []cluster.VariableID{dirVariable}
		r.deployAs(r.asAdmin(), s)
		if v, _ := r.Store.Snapshot().Variables("s", false).Find(dirVariable); v.Value != "/new/dir" {
			r.Errorf("got the value %q, want /new/dir", v.Value)
		}
	})
}

func TestAnOperatorsVariableCountsThroughAReference(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.changeAs(r.asAdmin(), dirFromBase(new("/meant")))
		r.changeAs(r.asOperator(), cluster.VariableChange{Set: map[string]string{"BASE": "/etc"}})
		r.wantRefusal(r.asAdmin(), r.readingDir(part("host", 1, bindingHost("/etc/dir"))), "anna has stored variable BASE")

		// The admin's value is gone, and the default takes its place.
		r.changeAs(r.asOperator(), cluster.VariableChange{Remove: []string{"BASE"}})
		r.wantUnaccepted("BASE by anna (removed)")
	})
}
