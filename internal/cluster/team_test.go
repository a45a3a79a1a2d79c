package cluster_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

// An account must be found again by the name under which it is listed.
func FuzzParseAccountName(f *testing.F) {
	for _, seed := range []string{" Anna", "GROUP: /Ops Team", "mail:Kim@example.test", "group:", "group:\xff"} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		name, err := cluster.ParseAccountName(text)
		if again, _ := cluster.ParseAccountName(name); err == nil && again != name {
			t.Errorf("%q gives %q, and that gives %q", text, name, again)
		}
	})
}
