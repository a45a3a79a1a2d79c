package sweep

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/test/need"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(t, os.WriteFile(path, []byte(content), 0o644))
}

func TestEndKillsWhatIgnoresTheSignal(t *testing.T) {
	name := filepath.Base(filepath.Dir(t.TempDir())) // unique
	cmd := exec.Command("/bin/sh", "-c", "trap '' TERM; echo ready; read line")
	cmd.Args[0] = "/deleted/" + name
	_, err := cmd.StdinPipe()
	check(t, err)
	stdout, err := cmd.StdoutPipe()
	check(t, err)

	check(t, cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()
	_, err = bufio.NewReader(stdout).ReadString('\n')
	check(t, err)

	found := FindPrograms(name)
	if len(found) != 1 || found[0].pid != cmd.Process.Pid || len(FindPrograms(name[:len(name)-1])) > 0 {
		t.Fatalf("got %v, want only process %d, and only by its whole name", found, cmd.Process.Pid)
	}

	parent, _ := readProcess(os.Getppid())
	if IncludesSelf(WithDescendants(found)) || !IncludesSelf(WithDescendants([]Process{parent})) {
		t.Error("this process descends from its child, or not from its parent")
	}

	check(t, End(t.Context(), found, 0))
	if left := FindPrograms(name); len(left) > 0 {
		t.Errorf("%v still runs", left)
	}
}

func TestProgramsOfContainersAreNotFound(t *testing.T) {
	need.Root(t)
	name := filepath.Base(filepath.Dir(t.TempDir())) // unique
	for _, namespace := range []uintptr{0, unix.CLONE_NEWNET} {
		cmd := exec.Command("/bin/sh", "-c", "echo ready; read line")
		cmd.Args[0] = name
		cmd.SysProcAttr = &unix.SysProcAttr{Cloneflags: namespace}
		_, err := cmd.StdinPipe()
		check(t, err)
		stdout, err := cmd.StdoutPipe()
		check(t, err)

		check(t, cmd.Start())
		t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
		_, err = bufio.NewReader(stdout).ReadString('\n')
		check(t, err)
	}

	if found := FindPrograms(name); len(found) != 1 {
		t.Errorf("got %v, want only the process in this network namespace", found)
	}
}

func TestDeleteTreeSparesMountsAndLinks(t *testing.T) {
	need.Root(t)
	top := t.TempDir()
	t.Cleanup(func() { check(t, Unmount(top)) })
	mount := func(source, target, kind string, flags uintptr) {
		t.Helper()
		check(t, os.MkdirAll(target, 0o755))
		check(t, unix.Mount(source, target, kind, flags, ""))
	}

	// A shared mount passes unmounting on to the source of a recursive bind.
	mount("tmpfs", top, "tmpfs", 0)
	mount("", top, "", unix.MS_SHARED)
	mount("tmpfs", top+"/precious/inner", "tmpfs", 0)
	writeFile(t, top+"/precious/inner/file", "")
	writeFile(t, top+"/precious/file", "")

	mount(top+"/precious", top+"/data/a b/covered", "", unix.MS_BIND)
	mount("tmpfs", top+"/data/a b", "tmpfs", 0)
	mount(top+"/precious", top+"/data/recursive", "", unix.MS_BIND|unix.MS_REC)
	check(t, os.Symlink("../precious", top+"/data/link"))
	check(t, os.Symlink("precious", top+"/link"))

	for _, dir := range []string{"/link", "/data", "/data"} {
		check(t, DeleteTree(top+dir))
	}

	for path, want := range map[string]bool{"/data": false, "/link/file": true, "/precious/inner/file": true} {
		if _, err := os.Stat(top + path); (err == nil) != want {
			t.Errorf("%s: got %v, want it to exist: %v", path, err, want)
		}
	}
}

func TestUnloadProfile(t *testing.T) {
	const securityFS = "sys/kernel/security/apparmor/"
	tests := []struct{ file, content, wantKept, wantRemoved string }{
		{"proc/1/attr/current", "unconfined", "", "docker-default"},
		{"proc/7/attr/apparmor/current", "docker-default (enforce)", "confines a process", ""},
		{"usr/bin/dockerd", "", "Docker uses it", ""},
		{securityFS + "profiles", "my-docker-default (enforce)\n", "", ""},
	}
	for _, tt := range tests {
		root := t.TempDir() + "/"
		writeFile(t, root+securityFS+"profiles", "man (enforce)\ndocker-default (enforce)\n")
		writeFile(t, root+securityFS+".remove", "")
		writeFile(t, root+tt.file, tt.content)

		kept, err := UnloadProfile(root, "docker-default")
		check(t, err)

		removed, _ := os.ReadFile(root + securityFS + ".remove")
		if !strings.Contains(kept, tt.wantKept) || string(removed) != tt.wantRemoved {
			t.Errorf("%s: got %q and removed %q, want %q and %q", tt.file, kept, removed, tt.wantKept, tt.wantRemoved)
		}
	}
}
