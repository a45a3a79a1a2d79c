package treecopy

import (
	"encoding/binary"
	"errors"
	"io"
	"math"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

const (
	indexMagic = "shoal index 1"

	// The bytes of memory that an index takes.
	entryCost = 200
	sumCost   = 8
)

var errTooLarge = errors.New("the index of these files would take more than an eighth of the machine's memory")

// ErrBusy means that other passes have taken the memory that this one needs. It can be tried again.
const ErrBusy = SourceError("other volumes' copies are using the node's memory for copying")

// memory is what the indexes of all passes and surveys may take together: a quarter of the machine's. A pass holds two
// of at most half as much, so one that runs alone always fits. None waits for memory, since all might wait for each
// other.
var memory = newBudget()

// budget is a number of bytes, and how many of them are in use.
type budget struct {
	total int64
	used  atomic.Int64
}

func newBudget() *budget {
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info) // fails only for a bad pointer
	return &budget{total: int64(info.Totalram) * int64(info.Unit) / 4}
}

// entry describes a file of any kind as a pass has left it in the copy.
type entry struct {
	path string
	link string // for further names of a file, its first
	stat
	// settled is set if any change to the file after the pass has read it shows in its stat.
	settled bool
	sums    blockSums

	// These matter only during the pass.
	dropped   bool // it vanished, and is not in the copy
	recreated bool // it has a new inode in the copy, so its other names must be linked again
	touched   bool // changes in this directory have changed its time in the copy
}

// stat holds what shows that a file has changed.
type stat struct {
	kind         uint32 // S_IFREG and so on
	inode        uint64
	size         int64
	mtime, ctime timestamp
}

// anyInode is the inode number of the files in a survey, which is an index that a copy has made of itself.
const anyInode = 0

// blockSums describes a file's content. An odd element is the hash of a block. An even one stands for half as many
// blocks of zeros, so a hole takes one element whatever its size. Blocks beyond the last element are zeros.
type blockSums []uint64

// sumCursor iterates over the blocks that are not zeros.
type sumCursor struct {
	rest  blockSums
	block int64 // the number of the first block in rest
}

// next consumes the next block if its number is below limit. Otherwise sum is 0.
func (c *sumCursor) next(limit int64) (block int64, sum uint64) {
	for len(c.rest) > 0 && c.block < limit {
		block, sum = c.block, c.rest[0]
		c.rest = c.rest[1:]
		if sum%2 == 1 {
			c.block++
			return block, sum
		}

		c.block += int64(min(sum/2, math.MaxInt64/blockSize))
	}

	return 0, 0
}

// index describes a tree.
type index struct {
	seed    uint64   // of the hashes
	entries []*entry // directories before their content
	byPath  map[string]*entry
	room    int64 // bytes of memory that it may still take
	taken   int64
}

// newIndex returns an empty index, which the caller must release.
func newIndex(seed uint64) *index {
	return &index{seed: seed, byPath: map[string]*entry{}, room: memory.total / 2}
}

// reserve counts bytes against the index's own limit and against the memory of all passes.
func (x *index) reserve(bytes int) error {
	x.room -= int64(bytes)
	x.taken += int64(bytes)
	switch used := memory.used.Add(int64(bytes)); {
	case x.room < 0:
		return errTooLarge
	case used > memory.total:
		return ErrBusy
	}

	return nil
}

// release gives the index's memory back to other passes.
func (x *index) release() {
	memory.used.Add(-x.taken)
	x.taken = 0
}

func (x *index) add(e *entry) error {
	x.entries = append(x.entries, e)
	x.byPath[e.path] = e
	return x.reserve(entryCost + len(e.path) + len(e.link))
}

func (x *index) write(w io.Writer) error {
	out := newEncoder(w)
	out.string(indexMagic)
	out.uint(x.seed)

	for _, e := range x.entries {
		if e.dropped {
			continue
		}

		out.bool(true)
		out.string(e.path)
		out.string(e.link)
		out.uint(uint64(e.kind))
		out.uint(e.inode)
		out.int(e.size)
		out.time(e.mtime)
		out.time(e.ctime)
		out.bool(e.settled)

		out.int(int64(len(e.sums)))
		for _, sum := range e.sums {
			_, _ = out.Write(binary.LittleEndian.AppendUint64(out.AvailableBuffer(), sum))
		}
	}

	out.bool(false)
	return out.Flush()
}

// readIndex returns an index, which the caller must release.
func readIndex(r io.Reader) (*index, error) {
	in := newDecoder(r)
	in.expect(indexMagic)
	x := newIndex(in.uint())

	for in.bool() {
		e := &entry{path: in.path(), link: in.string()}
		e.stat = stat{
			kind:  in.uint32(),
			inode: in.uint(),
			size:  in.int(),
			mtime: in.time(),
			ctime: in.time(),
		}
		e.settled = in.bool()

		for n := in.int(); n > 0 && in.err == nil; n-- {
			e.sums = append(e.sums, binary.LittleEndian.Uint64(in.read(8)))
			in.fail(x.reserve(sumCost))
		}

		in.fail(x.add(e))
	}

	if in.err != nil {
		x.release()
		return nil, in.err
	}

	return x, nil
}
