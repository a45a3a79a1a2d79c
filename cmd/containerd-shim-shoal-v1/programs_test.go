package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestARuntimeOutlivesItsFile(t *testing.T) {
	var programs keptPrograms
	program := filepath.Join(t.TempDir(), "shoal-runc")
	if path, err := programs.find(program); err == nil {
		t.Fatalf("found %s before it was installed", path)
	}

	for _, version := range []string{"first", "upgraded"} {
		_ = os.Remove(program)
		if err := os.WriteFile(program, []byte("#!/bin/sh\necho "+version), 0o755); err != nil {
			t.Fatal(err)
		}
		if path, err := programs.find(program); path != program {
			t.Errorf("%s: found %q, %v; want the installed one", version, path, err)
		}
	}

	if err := os.Remove(program); err != nil {
		t.Fatal(err)
	}

	path, err := programs.find(program)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := exec.LookPath(path); err != nil {
		t.Error(err)
	}
	if text, err := os.ReadFile(path); string(text) != "#!/bin/sh\necho first" {
		t.Errorf("kept %q, %v; want the first", text, err)
	}
}
