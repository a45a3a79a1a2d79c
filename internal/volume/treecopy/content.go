package treecopy

import (
	"bytes"
	"context"
	"errors"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"
)

var zeroBlock [blockSize]byte

// differ compares regular files with the hashes of their former content, and encodes the blocks that differ.
type differ struct {
	out   encoder
	index *index
	buf   []byte
	hash  xxhash.Digest

	// The current file.
	old    sumCursor
	sums   blockSums
	summed int64 // the number of blocks in sums
}

func newDiffer(out encoder, x *index) *differ {
	return &differ{out: out, index: x, buf: make([]byte, maxData)}
}

// diff encodes the changes in the first size bytes of a file, and returns the new hashes. If the file has shrunk,
// zeros stand for the rest.
func (d *differ) diff(ctx context.Context, fd int, size int64, old blockSums) (blockSums, error) {
	d.old = sumCursor{rest: old}
	d.sums, d.summed = make(blockSums, 0, len(old)), 0

	for offset := int64(0); offset < size; {
		// Besides skipping holes, this waits for a write in progress, which set the file's times when it began.
		data, err := unix.Seek(fd, offset, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) || data >= size {
			break
		}
		if err != nil {
			return nil, err
		}

		offset = data - data%blockSize
		chunk := d.buf[:min(maxData, size-offset)]
		if err := readPadded(fd, chunk, offset); err != nil {
			return nil, err
		}

		before := len(d.sums)
		d.diffChunk(chunk, offset)
		offset += int64(len(chunk))

		err = errors.Join(context.Cause(ctx), d.out.err(), d.index.reserve((len(d.sums)-before)*sumCost))
		if err != nil {
			return nil, err
		}
	}

	if size > 0 {
		d.punchBelow((size-1)/blockSize + 1)
	}

	return d.sums, nil
}

func readPadded(fd int, b []byte, offset int64) error {
	for len(b) > 0 {
		n, err := unix.Pread(fd, b, offset)
		if err != nil {
			return err
		}
		if n == 0 {
			break
		}

		b = b[n:]
		offset += int64(n)
	}

	clear(b)
	return nil
}

// diffChunk encodes each run of changed blocks as one operation.
func (d *differ) diffChunk(chunk []byte, offset int64) {
	start := 0
	for at := 0; at < len(chunk); at += blockSize {
		end := min(at+blockSize, len(chunk))
		if !d.addBlock((offset+int64(at))/blockSize, chunk[at:end]) {
			d.out.data(offset+int64(start), chunk[start:at])
			start = end
		}
	}

	d.out.data(offset+int64(start), chunk[start:])
}

// addBlock records the hash of a block, and reports whether its bytes must be sent.
func (d *differ) addBlock(block int64, b []byte) bool {
	if bytes.Equal(b, zeroBlock[:len(b)]) {
		return false
	}

	d.hash.ResetWithSeed(d.index.seed)
	_, _ = d.hash.Write(b) // never fails
	sum := d.hash.Sum64() | 1

	if zeros := block - d.summed; zeros > 0 {
		d.sums = append(d.sums, uint64(zeros)*2)
	}
	d.sums = append(d.sums, sum)
	d.summed = block + 1

	d.punchBelow(block)
	_, old := d.old.next(block + 1)
	return sum != old
}

// punchBelow encodes a hole over the old blocks before limit that addBlock has not met. They are zeros now.
func (d *differ) punchBelow(limit int64) {
	first, sum := d.old.next(limit)
	if sum == 0 {
		return
	}

	for sum != 0 {
		_, sum = d.old.next(limit)
	}

	d.out.op(opHole)
	d.out.int(first * blockSize)
	d.out.int((limit - first) * blockSize)
}
