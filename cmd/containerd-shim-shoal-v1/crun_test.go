package main

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestReadCrunState(t *testing.T) {
	const status = `{"pid": 7, "cgroup-path": "/shoal/id"}`
	v1, v2 := t.TempDir(), t.TempDir()
	for _, dir := range []string{v1 + "/memory", v1 + "/cpu,cpuacct", v2 + "/system.slice"} {
		check(t, os.Mkdir(dir, 0o700))
	}
	check(t, os.Symlink("cpu,cpuacct", v1+"/cpu"))
	check(t, os.WriteFile(v2+"/cgroup.controllers", nil, 0o600))

	for name, test := range map[string]struct {
		root, status, spec string
		cgroups            []string // nil if crun must run
	}{
		"cgroup v1":      {v1, status, `{}`, []string{v1 + "/cpu,cpuacct/shoal/id", v1 + "/memory/shoal/id"}},
		"cgroup v2":      {v2, status, `{}`, []string{v2 + "/shoal/id"}},
		"hooks":          {v2, status, `{"hooks": {"poststart": [{}]}}`, nil},
		"another format": {v2, `{"pid": 7}`, `{}`, nil},
	} {
		dir := t.TempDir()
		check(t, os.WriteFile(dir+"/status", []byte(test.status), 0o600))
		check(t, os.WriteFile(dir+"/config.json", []byte(test.spec), 0o600))

		got := readCrunState(dir, test.root)
		if (got == nil) != (test.cgroups == nil) || got != nil && !slices.Equal(got.cgroups, test.cgroups) {
			t.Errorf("%s: %+v, want the cgroups %q", name, got, test.cgroups)
		}
	}
}

func TestReleaseCrunProcess(t *testing.T) {
	fifo := filepath.Join(t.TempDir(), "exec.fifo")
	check(t, unix.Mkfifo(fifo, 0o600))
	if releaseCrunProcess(fifo) {
		t.Fatal("released a process that has died")
	}

	process, err := os.OpenFile(fifo, os.O_RDONLY|unix.O_NONBLOCK, 0)
	check(t, err)
	defer process.Close()

	released := releaseCrunProcess(fifo)
	n, _ := process.Read(make([]byte, 2))
	if _, err := os.Stat(fifo); !released || n != 1 || !os.IsNotExist(err) {
		t.Errorf("released: %t, with %d bytes; the FIFO: %v", released, n, err)
	}
}

// A process in the shim's own cgroup cannot be confined.
func TestUnconfinedProcessNeverStarts(t *testing.T) {
	runtime := fakeRuntime(t, "crun", spawnScript("sleep 600"))
	check(t, os.WriteFile(runtime.bundle+"/config.json", []byte("{}"), 0o600))

	c := newContainer("id", nil)
	c.runtime, c.main.streams = runtime, openTestStreams(t)
	err := c.createProcess(t.Context())
	if err == nil || !strings.Contains(err.Error(), "no cgroup of its own") {
		t.Fatalf("error: %v", err)
	}

	_, _ = io.Copy(io.Discard, c.main.streams.outputs["stdout"]) // ends when the process has been killed
}
