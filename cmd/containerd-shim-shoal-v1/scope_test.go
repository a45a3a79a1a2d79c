package main

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestFindScopeFile(t *testing.T) {
	units := t.TempDir()
	for _, name := range []string{"outer.scope", "c1.scope"} {
		check(t, os.WriteFile(filepath.Join(units, name), nil, 0o600))
	}

	for cgroup, want := range map[string]string{
		"/sys/fs/cgroup/system.slice/c1.scope":           filepath.Join(units, "c1.scope"),
		"/sys/fs/cgroup/system.slice/c1.scope/container": filepath.Join(units, "c1.scope"),
		"/sys/fs/cgroup/outer.scope/c1.scope":            filepath.Join(units, "c1.scope"),
		"/sys/fs/cgroup/outer.scope/unknown.scope":       "",
		"/sys/fs/cgroup/shoal/c1":                        "",
	} {
		if got := findScopeFile(units, []string{cgroup}); got != want {
			t.Errorf("%s: got %q, want %q", cgroup, got, want)
		}
	}
}

func TestDeleteDirectlyWaitsForSystemd(t *testing.T) {
	for lifetime, want := range map[time.Duration]bool{scopeEndTimeout / 2: true, scopeEndTimeout * 2: false} {
		synctest.Test(t, func(t *testing.T) {
			root := t.TempDir()
			scopeFile := filepath.Join(root, "c1.scope")
			check(t, os.WriteFile(scopeFile, nil, 0o600))
			check(t, os.Mkdir(filepath.Join(root, "c1"), 0o700))
			defer time.AfterFunc(lifetime, func() { _ = os.Remove(scopeFile) }).Stop()

			runtime := &ociRuntime{root: root, id: "c1", systemd: true}
			runtime.state = &runtimeState{pid: 2000000000, cgroups: []string{root + "/gone"}, scopeFile: scopeFile}
			got := runtime.deleteDirectly()

			// If the shim gives up, the runtime needs its record to stop the scope.
			if _, err := os.Stat(runtime.stateDir()); got != want || os.IsNotExist(err) != want {
				t.Errorf("with a scope that lasts %v: got %t, want %t; the record: %v", lifetime, got, want, err)
			}
		})
	}
}
