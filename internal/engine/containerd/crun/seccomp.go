package crun

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

const (
	filterAnnotation = "run.oci.seccomp_bpf_data"
	maxFilters       = 64 // there is one for each profile and set of capabilities in use
)

// Filters caches compiled seccomp filters, which crun would compile again for every container. It is kept in memory, so
// it never outlives the kernel. The zero value is empty and safe for concurrent use.
type Filters struct {
	mu        sync.Mutex
	byProfile map[[sha256.Size]byte]string // base64
}

// Apply returns spec with its seccomp profile replaced by the compiled filter, or nil if that is not known yet.
func (f *Filters) Apply(spec *specs.Spec) *specs.Spec {
	profile := spec.Linux.Seccomp
	if profile == nil {
		return spec
	}

	key := hashProfile(profile)
	f.mu.Lock()
	filter := f.byProfile[key]
	f.mu.Unlock()
	if filter == "" {
		return nil
	}

	annotations := map[string]string{filterAnnotation: filter}
	maps.Copy(annotations, spec.Annotations)

	spec = cloneSpec(spec)
	spec.Annotations = annotations
	// A crun that ignored the annotation would allow nothing.
	spec.Linux.Seccomp = &specs.LinuxSeccomp{DefaultAction: specs.ActKillProcess, Flags: profile.Flags}
	return spec
}

// Learn keeps the filter of a container that crun has created from spec. stateDir is crun's for that container.
func (f *Filters) Learn(spec *specs.Spec, stateDir string) error {
	compiled, err := os.ReadFile(filepath.Join(stateDir, "seccomp.bpf"))
	if err != nil {
		return err
	}

	program, err := decodeFilter(compiled)
	if err != nil {
		return err
	}

	program, err = addENOSYS(program)
	if err != nil {
		return err
	}

	filter, err := binary.Append(nil, binary.NativeEndian, useBinarySearch(program))
	if err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	if f.byProfile == nil || len(f.byProfile) >= maxFilters {
		f.byProfile = map[[sha256.Size]byte]string{}
	}

	f.byProfile[hashProfile(spec.Linux.Seccomp)] = base64.StdEncoding.EncodeToString(filter)
	return nil
}

func decodeFilter(compiled []byte) ([]unix.SockFilter, error) {
	program := make([]unix.SockFilter, len(compiled)/unix.SizeofSockFilter)
	if n, err := binary.Decode(compiled, binary.NativeEndian, program); err != nil || n != len(compiled) {
		return nil, errors.New("crun's seccomp filter is truncated")
	}
	return program, nil
}

func hashProfile(profile *specs.LinuxSeccomp) [sha256.Size]byte {
	data, _ := json.Marshal(profile) // plain data
	return sha256.Sum256(data)
}

// isAllowList reports whether profile refuses with EPERM whatever it does not name, as Docker's does.
func isAllowList(profile *specs.LinuxSeccomp) bool {
	eperm := profile.DefaultErrnoRet == nil || *profile.DefaultErrnoRet == uint(unix.EPERM)
	return profile.DefaultAction == specs.ActErrno && eperm && profile.ListenerPath == ""
}

// System calls added since Linux 5.1 have these numbers on all architectures.
const (
	firstCommonSyscall = 424
	lastCommonSyscall  = 511
)

// addENOSYS makes a filter refuse with ENOSYS instead of EPERM the system calls that are newer than all it knows, as
// runc does. Only then does a recent C library fall back to older calls. It allows nothing that was refused.
// It recognizes the known calls by their comparisons, so it must precede [useBinarySearch].
func addENOSYS(program []unix.SockFilter) ([]unix.SockFilter, error) {
	program = slices.Clone(program)
	refuse := func(errno unix.Errno) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(errno)}
	}

	var newest uint32
	for i, op := range program {
		switch {
		case op == refuse(unix.EPERM): // jump to the appended instructions instead
			program[i] = unix.SockFilter{Code: jumpAlways, K: uint32(len(program) - i - 1)}
		case op.Code == jumpIfEqual && op.K <= lastCommonSyscall:
			newest = max(newest, op.K)
		}
	}

	if newest < firstCommonSyscall {
		return nil, errors.New("the seccomp profile predates Linux 5.1")
	}

	return append(program,
		loadCallNumber,
		unix.SockFilter{Code: jumpIfGreater, K: newest, Jf: 1},
		refuse(unix.ENOSYS),
		refuse(unix.EPERM),
	), nil
}
