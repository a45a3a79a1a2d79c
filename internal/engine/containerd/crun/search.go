package crun

import (
	"math"
	"slices"

	"golang.org/x/sys/unix"
)

// Instructions of classic BPF. The offset of a jump counts the instructions to skip.
const (
	loadWord      = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
	jumpAlways    = unix.BPF_JMP | unix.BPF_JA
	jumpIfEqual   = unix.BPF_JMP | unix.BPF_JEQ
	jumpIfAtLeast = unix.BPF_JMP | unix.BPF_JGE
	jumpIfGreater = unix.BPF_JMP | unix.BPF_JGT

	classMask = 0x07
)

// loadCallNumber loads the first word of the kernel's struct seccomp_data.
var loadCallNumber = unix.SockFilter{Code: loadWord}

// useBinarySearch returns a program with the same verdicts, which finds a system call by a binary search over ranges of
// numbers. A program that can run past its end is returned unchanged.
//
// libseccomp compares the number with one call after the other. For each container and exec, the kernel compiles all
// those comparisons, and then runs them for every call that it knows, to cache the verdicts.
func useBinarySearch(program []unix.SockFilter) []unix.SockFilter {
	if !alwaysReturns(program) {
		return program
	}

	r := rewriter{
		source:     program,
		boundaries: listBoundaries(program),
		copies:     map[int]label{},
		verdicts:   map[unix.SockFilter]label{},
		relays:     map[label]label{},
	}
	r.continueAt(r.copyFrom(0))

	slices.Reverse(r.reversed)
	return r.reversed
}

// alwaysReturns reports whether every instruction of program is a verdict or leads to another instruction.
func alwaysReturns(program []unix.SockFilter) bool {
	for i, op := range program {
		var skip uint32
		switch {
		case op.Code&classMask == unix.BPF_RET:
			continue
		case op.Code == jumpAlways:
			skip = op.K
		case op.Code&classMask == unix.BPF_JMP:
			skip = uint32(max(op.Jt, op.Jf))
		}

		if skip >= uint32(len(program)-i-1) {
			return false
		}
	}

	return len(program) > 0
}

// listBoundaries returns 0 and the numbers at which a comparison of program may change its result, in order.
func listBoundaries(program []unix.SockFilter) []uint32 {
	numbers := []uint32{0}
	for _, op := range program {
		numbers = append(numbers, op.K, op.K+1)
	}

	slices.Sort(numbers)
	return slices.Compact(numbers)
}

// label is the position of a new instruction, counted from the program's end.
type label int

// rewriter writes a program from its end. All jumps go forward, so their targets are written before them.
type rewriter struct {
	source     []unix.SockFilter
	boundaries []uint32
	reversed   []unix.SockFilter

	copies   map[int]label             // by index in source
	verdicts map[unix.SockFilter]label // equal verdicts share one instruction, so that their ranges can merge
	relays   map[label]label           // the nearest unconditional jump to a distant target
}

// copyFrom returns where the new program does what the source does from an index on. It writes that code only once.
func (r *rewriter) copyFrom(index int) label {
	at, isCopied := r.copies[index]
	if isCopied {
		return at
	}

	op, next := r.source[index], index+1
	switch {
	case op.Code&classMask == unix.BPF_RET:
		at = r.writeVerdict(op)
	case op.Code == jumpAlways:
		at = r.copyFrom(next + int(op.K))
	case op.Code&classMask == unix.BPF_JMP:
		at = r.writeBranch(op, r.copyFrom(next+int(op.Jt)), r.copyFrom(next+int(op.Jf)))
	case op == loadCallNumber:
		r.continueAt(r.writeSearch(r.listRanges(next)))
		at = r.write(op)
	default:
		r.continueAt(r.copyFrom(next))
		at = r.write(op)
	}

	r.copies[index] = at
	return at
}

// callRange holds the numbers from first up to the next range, which all lead to the same target.
type callRange struct {
	first  uint32
	target label
}

// listRanges returns where the comparisons that begin at an index lead for each number.
func (r *rewriter) listRanges(index int) (ranges []callRange) {
	for _, number := range r.boundaries {
		target := r.copyFrom(r.followComparisons(index, number))
		if len(ranges) == 0 || ranges[len(ranges)-1].target != target {
			ranges = append(ranges, callRange{number, target})
		}
	}
	return ranges
}

// followComparisons runs the source from an index on, and returns the first instruction that does more than to compare
// number with a constant.
func (r *rewriter) followComparisons(index int, number uint32) int {
	for {
		var holds bool
		op := r.source[index]
		switch op.Code {
		case jumpAlways:
			index += 1 + int(op.K)
			continue
		case jumpIfEqual:
			holds = number == op.K
		case jumpIfAtLeast:
			holds = number >= op.K
		case jumpIfGreater:
			holds = number > op.K
		default:
			return index
		}

		if holds {
			index += 1 + int(op.Jt)
		} else {
			index += 1 + int(op.Jf)
		}
	}
}

func (r *rewriter) writeSearch(ranges []callRange) label {
	if len(ranges) == 1 {
		return ranges[0].target
	}

	lower, upper := ranges[:len(ranges)/2], ranges[len(ranges)/2:]
	comparison := unix.SockFilter{Code: jumpIfAtLeast, K: upper[0].first}
	return r.writeBranch(comparison, r.writeSearch(upper), r.writeSearch(lower))
}

func (r *rewriter) writeBranch(op unix.SockFilter, ifTrue, ifFalse label) label {
	ifTrue, ifFalse = r.bringNear(ifTrue), r.bringNear(ifFalse)
	op.Jt, op.Jf = uint8(r.skipsTo(ifTrue)), uint8(r.skipsTo(ifFalse))
	return r.write(op)
}

// bringNear returns target if a conditional jump can reach it, and otherwise a nearby jump to it.
func (r *rewriter) bringNear(target label) label {
	const reach = math.MaxUint8 - 1 // the jump's other target may add a relay

	if nearest := max(target, r.relays[target]); r.skipsTo(nearest) <= reach {
		return nearest
	}

	r.relays[target] = r.writeJump(target)
	return r.relays[target]
}

// continueAt makes the instruction that is written next go on at target.
func (r *rewriter) continueAt(target label) {
	if r.skipsTo(target) > 0 {
		r.writeJump(target)
	}
}

func (r *rewriter) writeJump(target label) label {
	return r.write(unix.SockFilter{Code: jumpAlways, K: uint32(r.skipsTo(target))})
}

func (r *rewriter) writeVerdict(op unix.SockFilter) label {
	if _, isWritten := r.verdicts[op]; !isWritten {
		r.verdicts[op] = r.write(op)
	}
	return r.verdicts[op]
}

func (r *rewriter) write(op unix.SockFilter) label {
	r.reversed = append(r.reversed, op)
	return label(len(r.reversed) - 1)
}

// skipsTo returns how many instructions lie between the one that is written next and target.
func (r *rewriter) skipsTo(target label) int { return len(r.reversed) - 1 - int(target) }
