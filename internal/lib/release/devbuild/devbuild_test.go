package devbuild

import (
	"runtime/debug"
	"testing"
)

func TestDisablesOptimizations(t *testing.T) {
	for flags, want := range map[string]bool{
		"all=-dwarf=false":                    false,
		"example.org/a-l/...=-lang=go1.26":    false,
		"shoal.dev/shoal/...=-l -dwarf=false": true,
		"all=-dwarf=false -N":                 true,
		"-l":                                  true,
	} {
		if got := disablesOptimizations(debug.BuildSetting{Key: "-gcflags", Value: flags}); got != want {
			t.Errorf("%q: got %t, want %t", flags, got, want)
		}
	}
}
