package site

import (
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

func TestListModules(t *testing.T) {
	got := listModules(&debug.BuildInfo{
		GoVersion: "go1.26.1 X:nodwarf5",
		Main:      debug.Module{Path: "example.com/main", Version: "v1.5.4"},
		Deps: []*debug.Module{
			{Path: "example.com/a", Version: "v2.0.0+incompatible"},
			{Path: "example.com/b", Replace: &debug.Module{Path: "example.com/c", Version: "v1.1.0"}},
			{Path: "example.com/d", Version: "v1.0.0", Replace: &debug.Module{Path: "./d", Version: "(devel)"}},
		},
	})

	want := []component{
		{"stdlib", "1.26.1", "BSD-3-Clause", "pkg:golang/stdlib@1.26.1"},
		{"example.com/a", "v2.0.0+incompatible", "", "pkg:golang/example.com/a@v2.0.0%2Bincompatible"},
		{"example.com/c", "v1.1.0", "", "pkg:golang/example.com/c@v1.1.0"},
		{"example.com/main", "v1.5.4", "", "pkg:golang/example.com/main@v1.5.4"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func FuzzParseChecksums(f *testing.F) {
	sum := strings.Repeat("0", 64)
	f.Add(sum + "  shoal_1.0.0_amd64.deb\n" + sum + "  notes.txt\n")
	f.Add(sum + "  shoal_1.0.0_amd64.deb\n" + sum + "  ../latest\n")
	f.Add(sum + "  shoal_.._amd64.deb\n")
	f.Fuzz(func(t *testing.T, list string) {
		r, err := parseChecksums(list)
		if err != nil {
			return
		}

		for name := range r.sums {
			if path := filepath.Join(r.version, name); !filepath.IsLocal(path) || filepath.Dir(path) != r.version {
				t.Errorf("%q of the version %q is outside its directory", name, r.version)
			}
		}
	})
}

func FuzzParseCarried(f *testing.F) {
	f.Add("# a comment\n\nshoal-runc glibc 2.41 LGPL-2.1-or-later pkg:deb/debian/glibc@2.41\n")
	f.Add("shoal-runc glibc\n")
	f.Fuzz(func(t *testing.T, text string) {
		carried, _ := parseCarried(text)
		for name, components := range carried {
			for _, c := range components {
				if c.name == "" || c.purl == "" {
					t.Errorf("%s has %+v", name, c)
				}
			}
		}
	})
}
