package crun

import (
	"slices"

	"golang.org/x/sys/unix"
)

// Jumps of classic BPF. Their offsets count the instructions to skip.
const (
	jumpAlways    = unix.BPF_JMP | unix.BPF_JA
	jumpIfEqual   = unix.BPF_JMP | unix.BPF_JEQ
	jumpIfAtLeast = unix.BPF_JMP | unix.BPF_JGE
	jumpIfGreater = unix.BPF_JMP | unix.BPF_JGT
)

// mergeRanges returns a program with the same verdicts, in which two comparisons replace each run of comparisons with
// consecutive numbers. libseccomp spends an instruction on every system call, and the kernel compiles them all for
// each container and exec. It can still cache the verdicts. A program that jumps past its end is returned unchanged.
func mergeRanges(program []unix.SockFilter) []unix.SockFilter {
	isTarget, ok := findTargets(program)
	if !ok {
		return program
	}

	merged := slices.Clone(program)
	unused := make([]bool, len(program))
	for first, last := 0, 0; first < len(program); first = last + 1 {
		last = first
		for last+1 < len(program) && !isTarget[last+1] && continuesRun(program[last], program[last+1]) {
			last++
		}
		if last-first < 2 {
			continue
		}

		for i := first; i < last-1; i++ {
			unused[i] = true
		}
		merged[last-1] = unix.SockFilter{Code: jumpIfAtLeast, K: program[first].K, Jf: 1}
		merged[last] = unix.SockFilter{Code: jumpIfGreater, K: program[last].K, Jf: program[last].Jt}
	}

	return removeUnused(merged, unused)
}

// continuesRun reports whether a and its successor b test for consecutive numbers, jump to the same place on a match
// and go on otherwise.
func continuesRun(a, b unix.SockFilter) bool {
	return a.Code == jumpIfEqual && b.Code == jumpIfEqual &&
		uint64(b.K) == uint64(a.K)+1 &&
		int(a.Jt) == int(b.Jt)+1 &&
		a.Jf == 0 && b.Jf == 0
}

// findTargets marks the instructions that a jump skips to, and reports whether all jumps end within program.
func findTargets(program []unix.SockFilter) (isTarget []bool, ok bool) {
	isTarget = make([]bool, len(program))
	for i, op := range program {
		var skips []uint32
		switch {
		case op.Code == jumpAlways:
			skips = []uint32{op.K}
		case isJump(op):
			skips = []uint32{uint32(op.Jt), uint32(op.Jf)}
		}

		for _, skip := range skips {
			if skip >= uint32(len(program)-i-1) {
				return nil, false
			}
			if skip > 0 {
				isTarget[i+1+int(skip)] = true
			}
		}
	}

	return isTarget, true
}

// removeUnused returns program without the unused instructions. A jump to one of them goes to the next that remains.
func removeUnused(program []unix.SockFilter, unused []bool) []unix.SockFilter {
	var kept []unix.SockFilter
	for i, op := range program {
		if unused[i] {
			continue
		}

		shorten := func(skip int) int {
			for _, gone := range unused[i+1 : i+1+skip] {
				if gone {
					skip--
				}
			}
			return skip
		}

		switch {
		case op.Code == jumpAlways:
			op.K = uint32(shorten(int(op.K)))
		case isJump(op):
			op.Jt, op.Jf = uint8(shorten(int(op.Jt))), uint8(shorten(int(op.Jf)))
		}
		kept = append(kept, op)
	}

	return kept
}

func isJump(op unix.SockFilter) bool {
	const classMask = 0x07
	return op.Code&classMask == unix.BPF_JMP
}
