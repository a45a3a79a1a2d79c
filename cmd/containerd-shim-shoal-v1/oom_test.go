package main

import (
	"os"
	"path/filepath"
	"testing"
)

// systemd may remove the cgroup before the shim reads its OOM kill counter.
func TestOOMKillIsKnownAfterTheCgroup(t *testing.T) {
	for name, test := range map[string]struct {
		counts []string // written in quick succession
		code   int
		want   bool
	}{
		"nothing happened":          {nil, 137, false},
		"OOM kill":                  {[]string{"oom 2\noom_kill 1\n"}, 137, true},
		"limit reached, clean exit": {[]string{"max 7\noom_kill 0\n"}, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), memoryEventsFile)
			write := func(text string) {
				t.Helper()
				if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			write("low 0\noom 0\noom_kill 0\n")
			w := watchOOM(path)
			for _, c := range test.counts {
				write(c)
			}

			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}

			for range 2 { // the result must not change once the events are drained
				if got := w.oomKilled(test.code); got != test.want {
					t.Errorf("oomKilled = %t", got)
				}
			}
		})
	}

	if (*oomWatch)(nil).oomKilled(137) {
		t.Error("a container that was not created was killed")
	}
}
