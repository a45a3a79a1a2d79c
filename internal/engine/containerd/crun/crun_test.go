package crun

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

func plainSpec() *specs.Spec {
	return &specs.Spec{Linux: &specs.Linux{
		Namespaces: []specs.LinuxNamespace{{Type: specs.PIDNamespace}},
		Resources:  &specs.LinuxResources{Memory: &specs.LinuxMemory{}, Pids: &specs.LinuxPids{Limit: new(int64(-1))}},
		Seccomp:    &specs.LinuxSeccomp{DefaultAction: specs.ActErrno},
	}}
}

func TestAdapt(t *testing.T) {
	mount := func(kind, source, option string) func(*specs.Spec) {
		return func(s *specs.Spec) { s.Mounts = []specs.Mount{{Type: kind, Source: source, Options: []string{option}}} }
	}
	bindAt := func(path string) func(*specs.Spec) {
		bind := specs.Mount{Source: os.TempDir(), Destination: path, Options: []string{"rbind"}}
		return func(s *specs.Spec) { s.Mounts = []specs.Mount{bind} }
	}

	for name, test := range map[string]struct {
		change            func(*specs.Spec)
		cgroupfs, systemd bool
	}{
		"plain":            {func(*specs.Spec) {}, true, true},
		"secret":           {mount("bind", os.Args[0], "bind"), true, true},
		"memory limit":     {func(s *specs.Spec) { s.Linux.Resources.Memory.Limit = new(int64(1)) }, true, true},
		"processors":       {func(s *specs.Spec) { s.Linux.Resources.CPU = &specs.LinuxCPU{Cpus: "0"} }, true, false},
		"flat bind":        {change: mount("bind", "/", "bind")},
		"read-only bind":   {mount("bind", "/", "rro"), true, true},
		"tmpfs":            {mount("tmpfs", "tmpfs", "mode=755"), true, true},
		"unknown mode":     {change: mount("tmpfs", "tmpfs", "rw")},
		"writable cgroups": {change: mount("cgroup", "cgroup", "rw")},
		"the host's /dev":  {change: bindAt("/dev")},
		"the host's /sys":  {change: bindAt("/sys/fs/cgroup/")},
		"a volume":         {bindAt("/system"), true, true},
		"read-only path":   {change: func(s *specs.Spec) { s.Linux.ReadonlyPaths = []string{"/proc/../bin"} }},
		"device rule": {change: func(s *specs.Spec) {
			s.Linux.Resources.Devices = []specs.LinuxDeviceCgroup{{}, tun}
		}},
		"no new privileges": {func(s *specs.Spec) { s.Process = &specs.Process{NoNewPrivileges: true} }, true, true},
		"no new privileges under AppArmor": {change: func(s *specs.Spec) {
			s.Process = &specs.Process{NoNewPrivileges: true, ApparmorProfile: "docker-default"}
		}},
		"host's PIDs": {change: func(s *specs.Spec) { s.Linux.Namespaces = nil }},
		"deny list":   {change: func(s *specs.Spec) { s.Linux.Seccomp.DefaultAction = specs.ActAllow }},
	} {
		spec := plainSpec()
		test.change(spec)
		_, cgroupfsErr := Adapt(spec, false)
		_, systemdErr := Adapt(spec, true)
		if a, b := cgroupfsErr == nil, systemdErr == nil; a != test.cgroupfs || b != test.systemd {
			t.Errorf("%s: accepted: %t, with systemd: %t", name, a, b)
		}
		if spec.Version != "" || spec.Linux.Resources.Pids == nil {
			t.Errorf("%s: the spec for runc has changed", name)
		}
	}
}

func mustAdapt(t *testing.T, spec *specs.Spec, systemd bool) *specs.Spec {
	t.Helper()
	adapted, err := Adapt(spec, systemd)
	if err != nil {
		t.Fatal(err)
	}
	return adapted
}

func TestAdaptAllowsTUN(t *testing.T) {
	spec := plainSpec()
	rules := mustAdapt(t, spec, false).Linux.Resources.Devices
	if len(rules) != 1 || !rules[0].Allow || *rules[0].Major != 10 || *rules[0].Minor != 200 {
		t.Errorf("crun gets the rules %+v", rules)
	}
	if spec.Linux.Resources.Devices != nil {
		t.Error("the spec for runc has changed")
	}
}

func TestCheckVersion(t *testing.T) {
	for text, want := range map[string]bool{
		"crun version 1.8.1\n+SECCOMP": true,
		"crun version 1.21\n+SECCOMP":  true,
		"crun version 0.17\n+SECCOMP":  false,
		"crun version 1.21\n":          false,
		"":                             false,
	} {
		if err := checkVersion(text); (err == nil) != want {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestCheckFeatures(t *testing.T) {
	for _, test := range []struct {
		version                  string
		systemd, cgroup2, wantOK bool
	}{
		{"+SECCOMP", false, false, true},
		{"+SYSTEMD +EBPF", true, true, true},
		{"+EBPF", true, true, false},
		{"+SYSTEMD", false, true, false},
	} {
		if err := checkFeatures(test.version, test.systemd, test.cgroup2); (err == nil) != test.wantOK {
			t.Errorf("%+v: %v", test, err)
		}
	}
}

func TestRewordExecErrorOfNewerVersions(t *testing.T) {
	for _, problem := range []string{"exists but it is not executable", "is not a regular file"} {
		got := RewordExecError("the path `/x` "+problem+": Operation not permitted", "/x")
		if !strings.HasSuffix(got, `exec: "/x": permission denied`) {
			t.Errorf("%s: %s", problem, got)
		}
	}
}

func smallFilter() []byte {
	data, _ := binary.Append(nil, binary.NativeEndian, []unix.SockFilter{
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: 450, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	})
	return data
}

func TestFilterServesOnlyItsProfile(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "seccomp.bpf"), smallFilter(), 0o600); err != nil {
		t.Fatal(err)
	}

	var filters Filters
	if err := filters.Learn(plainSpec(), dir); err != nil || filters.Apply(plainSpec()) == nil {
		t.Fatalf("the filter was not kept: %v", err)
	}

	other := plainSpec()
	other.Linux.Seccomp.Syscalls = []specs.LinuxSyscall{{Names: []string{"read"}, Action: specs.ActAllow}}
	if filters.Apply(other) != nil {
		t.Error("another profile got the filter")
	}
}

// Only refusals change, and only into jumps to the appended refusals.
func FuzzAddENOSYS(f *testing.F) {
	f.Add(smallFilter())
	f.Add([]byte{6})
	f.Fuzz(func(t *testing.T, compiled []byte) {
		before, err := decodeFilter(compiled)
		if err != nil {
			return
		}

		after, err := addENOSYS(before)
		if err != nil {
			return
		}

		for i, op := range after[:len(before)] {
			refused := before[i].K&unix.SECCOMP_RET_ACTION_FULL == unix.SECCOMP_RET_ERRNO
			if op != before[i] && (!refused || i+1+int(op.K) != len(before)) {
				t.Errorf("instruction %d: %+v became %+v", i, before[i], op)
			}
		}
	})
}

func TestCheckHybrid(t *testing.T) {
	for controllers, wantOK := range map[string]bool{"": true, "\n": true, "hugetlb\n": false} {
		if err := checkHybrid(controllers); (err == nil) != wantOK {
			t.Errorf("with the controllers %q: %v", controllers, err)
		}
	}
}
