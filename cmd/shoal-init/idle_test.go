package main

import "testing"

func TestIdle(t *testing.T) {
	for seconds, want := range map[string]int{"0": 0, "-1": 1, "1s": 1, "99999": 1} {
		cmd := initCommand(idleFlag, seconds)
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want {
			t.Errorf("%s: exit code %d, want %d: %s", seconds, cmd.ProcessState.ExitCode(), want, out)
		}
	}
}
