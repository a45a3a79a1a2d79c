package upload

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
)

func TestACloneThatLacksIgnoredFiles(t *testing.T) {
	copyOf := func(source string) mount.Mount {
		options := &mount.ImageOptions{Subpath: source}
		return mount.Mount{Type: mount.TypeImage, Source: "old", ReadOnly: true, ImageOptions: options}
	}
	compare := func(dir string, deployed map[string][]string, edit func(*Stack)) Ignored {
		s := stackOf(dir, "x:ro", "x:ro", "cache:ro")
		s.Deployed = map[string][]mount.Mount{"a": {copyOf("x")}, "c": {copyOf("cache")}}
		if edit != nil {
			edit(&s)
		}

		choices, _ := Plan(t.Context(), s)
		return CompareIgnored(t.Context(), s, choices, deployed)
	}

	first := writeProject(t, "+x/site", "+x/gone", "x/key.db", "x/app-11.db", "x/cache/a", "x/a.log", "cache/token")
	sent := compare(first, nil, nil)
	sent.SaveInClones()
	want := map[string][]string{"x": {"app-11.db", "cache/", "key.db"}, "cache": {"./"}}
	if !reflect.DeepEqual(sent.Names, want) {
		t.Fatalf("got the names %q, want %q", sent.Names, want)
	}

	const all = "./x/app-11.db ./x/cache ./x/key.db"
	for name, c := range map[string]struct {
		files, missing string
		edit           func(*Stack)
		keepsNames     bool
	}{
		"a new clone":        {files: "+x/site", missing: all},
		"a Git deployment":   {files: "x/site", missing: all, edit: func(s *Stack) { s.IsCheckout = true }},
		"empty folders":      {files: "+x/site x/cache/ cache/", missing: all + " ./cache"},
		"another file":       {files: "+x/site x/dev.db x/app-11.db x/cache/a", missing: "./x/key.db"},
		"a new build":        {files: "+x/site x/key.db x/app-22.db x/cache/b"},
		"committed since":    {files: "+x/site +x/key.db +x/app-11.db +x/cache/a"},
		"without Git":        {files: "x/key.db x/app-11.db x/cache/a", keepsNames: true},
		"the copy is kept":   {files: "+readme", keepsNames: true},
		"without the folder": {files: "+x/site", edit: func(s *Stack) { s.HasNoFolder = true }, keepsNames: true},
		"another service":    {files: "+x/site", edit: func(s *Stack) { s.Binds = nil }, keepsNames: true},
		"no longer deployed": {files: "+x/site", edit: func(s *Stack) { s.Deployed = nil }},
	} {
		got := compare(writeProject(t, strings.Fields(c.files)...), sent.Names, c.edit)
		if !slices.Equal(got.Missing, strings.Fields(c.missing)) {
			t.Errorf("%s: %q are missing, want %q", name, got.Missing, c.missing)
		}
		if reflect.DeepEqual(got.Names, want) != c.keepsNames {
			t.Errorf("%s: got the names %q", name, got.Names)
		}
	}

	check(t, os.Remove(filepath.Join(first, "x/key.db")))
	check(t, os.Remove(filepath.Join(first, "cache/token")))
	for range 2 { // the first deploy may be rolled back
		got := compare(first, sent.Names, nil)
		got.SaveInClones()
		if len(got.Missing) > 0 {
			t.Errorf("%q were deleted on purpose", got.Missing)
		}
	}
}
