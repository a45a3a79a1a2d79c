package deploy

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestChangesDuringADeployAreNotMissed(t *testing.T) {
	start := time.Now().Add(-time.Minute)
	for name, c := range map[string]struct {
		change    func(path string) error
		isChanged bool
	}{
		"nothing":    {func(string) error { return nil }, false},
		"written":    {func(path string) error { return os.Chtimes(path, start, start.Add(time.Second)) }, true},
		"deleted":    {os.Remove, true},
		"the future": {func(path string) error { return os.Chtimes(path, start, start.Add(time.Hour)) }, false},
		"a neighbor": {func(path string) error { return os.WriteFile(path+".swp", nil, 0o600) }, false},
	} {
		path := filepath.Join(t.TempDir(), "main.c")
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path, start, start.Add(-time.Hour)); err != nil {
			t.Fatal(err)
		}

		paths := []string{filepath.Dir(path), path}
		before := stampInputs(paths)
		if err := c.change(path); err != nil {
			t.Fatal(err)
		}

		got := stampInputs(paths).asOf(start, before).firstDifference(stampInputs(paths))
		if (got == path) != c.isChanged || got != "" && got != path {
			t.Errorf("%s: got the change %q, want one: %t", name, got, c.isChanged)
		}
	}
}
