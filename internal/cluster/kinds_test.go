package cluster

import "testing"

func TestKindTable(t *testing.T) {
	seen := map[Kind]bool{}
	for _, k := range Kinds() {
		if seen[k] {
			t.Errorf("%s has two rows, want one", k)
		}
		seen[k] = true

		if got := New(k).Kind(); got != k {
			t.Errorf("New(%q) returns a %s", k, got)
		}
	}

	if got := New("unknown"); got != nil {
		t.Errorf("an unknown kind has the record %#v, want nil", got)
	}
}
