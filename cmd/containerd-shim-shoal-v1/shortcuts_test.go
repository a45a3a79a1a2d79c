package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDeleteDirectly(t *testing.T) {
	const exited = `"init_process_pid": 2000000000, "cgroup_paths": {"": "DIR/empty"}`
	for name, test := range map[string]struct {
		program, state string
		systemd, want  bool
	}{
		"plain":           {program: "runc", state: exited, want: true},
		"the release's":   {program: "/usr/bin/shoal-runc", state: exited, want: true},
		"no hooks":        {program: "runc", state: exited + `, "config": {"Hooks": {"poststop": null}}`, want: true},
		"hooks":           {program: "runc", state: exited + `, "config": {"Hooks": {"poststop": [{}]}}`},
		"systemd":         {program: "runc", state: exited, systemd: true},
		"another runtime": {program: "nvidia", state: exited},
		"alive":           {program: "runc", state: strings.Replace(exited, "2000000000", "1", 1)},
		"busy cgroup":     {program: "runc", state: strings.Replace(exited, "/empty", "", 1)},
		"another format":  {program: "runc", state: `"pid": 7`},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			expand := strings.NewReplacer("DIR", dir).Replace
			check(t, os.Mkdir(dir+"/id", 0o700))
			check(t, os.Mkdir(dir+"/empty", 0o700))
			check(t, os.WriteFile(dir+"/id/state.json", fmt.Appendf(nil, "{%s}", expand(test.state)), 0o600))

			runtime := &ociRuntime{program: test.program, root: dir, id: "id", systemd: test.systemd}
			runtime.state = runtime.readState()
			got := runtime.deleteDirectly()
			left, _ := os.ReadDir(dir)
			if got != test.want || got && len(left) != 0 || !got && len(left) != 2 {
				t.Errorf("deleted: %t, leaving %v", got, left)
			}
		})
	}
}

func TestReleaseRuncProcess(t *testing.T) {
	for script, want := range map[string]bool{`printf 0 >"$0"`: true, `: >"$0"`: false, `kill -9 $$`: false} {
		fifo := filepath.Join(t.TempDir(), "exec.fifo")
		check(t, unix.Mkfifo(fifo, 0o600))
		cmd := exec.CommandContext(t.Context(), "sh", "-c", script, fifo)
		check(t, cmd.Start())

		got := releaseRuncProcess(fifo, cmd.Process.Pid)
		if _, err := os.Stat(fifo); got != want || os.IsNotExist(err) != want {
			t.Fatalf("%s: released: %t; the FIFO: %v", script, got, err)
		}

		_ = cmd.Wait()
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
