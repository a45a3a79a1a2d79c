package crun

import (
	"encoding/binary"
	"encoding/json"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"shoal.dev/shoal/test/need"
)

// call holds the words of the kernel's struct seccomp_data: number, architecture, address and six arguments.
type call [16]uint32

// interpret returns a function that gives program's verdict, or -1 if it fails. It returns nil for an invalid program.
func interpret(program []unix.SockFilter) func(call) int {
	var instructions []bpf.Instruction
	for _, op := range program {
		raw := bpf.RawInstruction{Op: op.Code, Jt: op.Jt, Jf: op.Jf, K: op.K}
		instructions = append(instructions, raw.Disassemble())
	}

	vm, err := bpf.NewVM(instructions)
	if err != nil {
		return nil
	}

	return func(c call) int {
		data, _ := binary.Append(nil, binary.BigEndian, c[:]) // the VM reads packets
		verdict, err := vm.Run(data)
		if err != nil {
			return -1
		}
		return verdict
	}
}

// boundaries returns the values around each constant of program.
func boundaries(program []unix.SockFilter) []uint32 {
	values := []uint32{0, math.MaxUint32}
	for _, op := range program {
		values = append(values, op.K-1, op.K, op.K+1)
	}

	slices.Sort(values)
	return slices.Compact(values)
}

// checkVerdicts compares program with its rewritten form for each of its boundaries as the number of a call.
func checkVerdicts(t rapid.TB, program []unix.SockFilter, architecture uint32) {
	rewritten := useBinarySearch(program)
	before, after := interpret(program), interpret(rewritten)
	if before == nil {
		return
	}
	if after == nil {
		t.Fatalf("%v became invalid: %v", program, rewritten)
	}

	for _, number := range boundaries(program) {
		if c := (call{number, architecture}); before(c) != after(c) {
			t.Fatalf("%v became %v: call %v gets %#x, want %#x", program, rewritten, c[:2], after(c), before(c))
		}
	}
}

// drawProgram returns a valid program full of runs, some with a flaw, and of jumps over and into them.
func drawProgram(t *rapid.T) []unix.SockFilter {
	const verdicts = 3
	size := rapid.IntRange(1, 300).Draw(t, "size")
	numbers := rapid.OneOf(rapid.Uint32Range(0, 20), rapid.Uint32Range(math.MaxUint32-5, math.MaxUint32))
	codes := rapid.SampledFrom([]uint16{jumpAlways, jumpIfEqual, jumpIfAtLeast, jumpIfGreater,
		jumpIfEqual | unix.BPF_X, unix.BPF_JMP | unix.BPF_JSET, loadWord, unix.BPF_RET})

	program := []unix.SockFilter{{Code: loadWord}}
	for i := 1; i < size; i++ {
		skips := rapid.Uint8Range(0, uint8(min(size+verdicts-i-2, math.MaxUint8)))
		op := unix.SockFilter{Code: jumpIfEqual, K: program[i-1].K + 1, Jt: program[i-1].Jt - 1}
		if program[i-1].Jt == 0 {
			op.Jt = skips.Draw(t, "jt")
		}

		switch rapid.IntRange(0, 20).Draw(t, "flaw") {
		case 10:
			op.K = numbers.Draw(t, "k")
		case 11:
			op.Jt = skips.Draw(t, "jt")
		case 12:
			op.Jf = skips.Draw(t, "jf")
		case 13, 14:
			op.Code = codes.Draw(t, "code")
		}

		switch op.Code {
		case jumpAlways:
			op.K = uint32(skips.Draw(t, "skip"))
		case loadWord:
			op.K = 4 * rapid.Uint32Range(0, 1).Draw(t, "word")
		}
		program = append(program, op)
	}

	for verdict := range uint32(verdicts) {
		program = append(program, unix.SockFilter{Code: unix.BPF_RET, K: 1000 + verdict})
	}
	return program
}

func TestBinarySearchKeepsVerdicts(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		program := drawProgram(t)
		if interpret(program) == nil {
			t.Fatalf("invalid program: %v", program)
		}
		checkVerdicts(t, program, rapid.Uint32Range(0, 20).Draw(t, "architecture"))
	})
}

// allowThree returns a program that allows the calls from first to first+2.
func allowThree(first uint32) []unix.SockFilter {
	return []unix.SockFilter{
		{Code: loadWord},
		{Code: jumpIfEqual, K: first, Jt: 3},
		{Code: jumpIfEqual, K: first + 1, Jt: 2},
		{Code: jumpIfEqual, K: first + 2, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_KILL_PROCESS},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
}

func TestBinarySearchLeavesAlone(t *testing.T) {
	for name, program := range map[string][]unix.SockFilter{
		"no instruction":      nil,
		"no verdict":          allowThree(7)[:1],
		"a jump past the end": allowThree(7)[:5],
	} {
		if got := useBinarySearch(program); !slices.Equal(got, program) {
			t.Errorf("%s: %v became %v", name, program, got)
		}
	}
}

// A conditional jump skips at most 255 instructions.
func TestBinarySearchReachesDistantTargets(t *testing.T) {
	for _, calls := range []uint32{126, 127, 128, 129, 255, 256, 600} {
		program := []unix.SockFilter{loadCallNumber}
		for i := range calls {
			program = append(program,
				unix.SockFilter{Code: jumpIfEqual, K: 2 * i, Jf: 1},
				unix.SockFilter{Code: unix.BPF_RET, K: 1 + i%7})
		}

		checkVerdicts(t, append(program, unix.SockFilter{Code: unix.BPF_RET}), 0)
	}
}

// countLongestPath returns the most instructions that program can run.
func countLongestPath(program []unix.SockFilter) int {
	from := make([]int, len(program))
	for i, op := range slices.Backward(program) {
		switch op.Code {
		case unix.BPF_RET:
			from[i] = 1
		case jumpAlways:
			from[i] = 1 + from[i+1+int(op.K)]
		default:
			from[i] = 1 + max(from[i+1+int(op.Jt)], from[i+1+int(op.Jf)])
		}
	}
	return from[0]
}

func FuzzBinarySearch(f *testing.F) {
	for _, first := range []uint32{0, 7, math.MaxUint32 - 2, math.MaxUint32} {
		seed, _ := binary.Append(nil, binary.NativeEndian, slices.Concat(allowThree(first)[:4], allowThree(20)))
		f.Add(seed, first)
	}

	f.Fuzz(func(t *testing.T, compiled []byte, architecture uint32) {
		if program, err := decodeFilter(compiled); err == nil {
			checkVerdicts(t, program, architecture)
		}
	})
}

// compileDefaultProfile returns the filter that crun makes of Docker's default profile.
func compileDefaultProfile(t *testing.T) []unix.SockFilter {
	need.Root(t)
	if err := Check(Name, false); err != nil {
		t.Skipf("needs crun: %v", err)
	}

	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	dir := t.TempDir()
	spec := &specs.Spec{
		Version: "1.0.2",
		Root:    &specs.Root{Path: t.TempDir()},
		Process: &specs.Process{Args: []string{"/idle"}, Cwd: "/", Capabilities: &specs.LinuxCapabilities{}},
		Mounts: []specs.Mount{
			{Type: "proc", Source: "proc", Destination: "/proc"},
			{Type: "tmpfs", Source: "tmpfs", Destination: "/dev"},
		},
		Linux: &specs.Linux{
			Namespaces: []specs.LinuxNamespace{{Type: specs.MountNamespace}, {Type: specs.PIDNamespace}},
		},
	}
	profile, err := seccomp.GetDefaultProfile(spec)
	check(err)
	spec.Linux.Seccomp = profile

	config, err := json.Marshal(spec)
	check(err)
	check(os.WriteFile(filepath.Join(dir, "config.json"), config, 0o600))
	check(os.WriteFile(filepath.Join(spec.Root.Path, "idle"), nil, 0o700)) // never started

	run := func(args ...string) {
		cmd := exec.Command(Name, append([]string{"--root", dir, "--cgroup-manager", "disabled"}, args...)...)
		cmd.Stderr = os.Stderr
		check(cmd.Run())
	}
	run("create", "--bundle", dir, "box")
	defer run("delete", "--force", "box")

	compiled, err := os.ReadFile(filepath.Join(dir, "box", "seccomp.bpf"))
	check(err)
	program, err := decodeFilter(compiled)
	check(err)
	program, err = addENOSYS(program)
	check(err)
	return program
}

func TestBinarySearchOfDefaultProfile(t *testing.T) {
	program := compileDefaultProfile(t)
	rewritten := useBinarySearch(program)
	if len(rewritten) > len(program)/2 {
		t.Errorf("%d instructions became %d, want at most half", len(program), len(rewritten))
	}
	if longest := countLongestPath(rewritten); longest > len(program)/10 {
		t.Errorf("a call may take %d instructions, want at most a tenth of %d", longest, len(program))
	}

	before, after := interpret(program), interpret(rewritten)
	compare := func(c call) {
		if got, want := after(c), before(c); got != want || want == -1 {
			t.Fatalf("call %#x gets %#x, want %#x", c, got, want)
		}
	}

	// Between boundaries, no comparison changes its result. The profile tests only the first argument.
	values := boundaries(program)
	for _, architecture := range []uint32{0, unix.AUDIT_ARCH_X86_64, unix.AUDIT_ARCH_I386, unix.AUDIT_ARCH_AARCH64,
		unix.AUDIT_ARCH_ARM} {
		for _, number := range values {
			plain, odd := call{number, architecture}, call{number, architecture, 4: math.MaxUint32 - 1}
			compare(plain)
			compare(odd)
			if before(plain) == before(odd) {
				continue
			}

			for _, argument := range values {
				compare(call{number, architecture, 4: argument})
				compare(call{number, architecture, 4: argument, 5: 1})
			}
		}
	}
}
