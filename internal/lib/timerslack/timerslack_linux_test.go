package timerslack

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

func TestChildrenGetTheInheritedSlack(t *testing.T) {
	Raise()
	before := readSlack()

	var out strings.Builder
	cmd := exec.CommandContext(t.Context(), "cat", "/proc/self/timerslack_ns")
	cmd.Stdout = &out
	if err := Without(cmd.Run); err != nil || out.String() != fmt.Sprintln(inherited) {
		t.Errorf("the child has %q (%v), want %d", out.String(), err, inherited)
	}
	if got := readSlack(); got != before {
		t.Errorf("the parent has %d afterwards, want %d", got, before)
	}
}
