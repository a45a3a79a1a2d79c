package main

import (
	"os/exec"
	"testing"

	"shoal.dev/shoal/test/need"
	"shoal.dev/shoal/test/testsize"
)

// Three managers with 2,000 nodes and 100,000 tasks survive their leader's death and a restart under a memory cap.
func TestStorm(t *testing.T) {
	testsize.RequireFull(t)

	need.Root(t)
	need.Programs(t, "ip")

	storm := exec.CommandContext(t.Context(), "go", "run", ".", "-storm", "-nodes=2000", "-results=")
	out, err := storm.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
}
