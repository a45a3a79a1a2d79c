package treecopy

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"

	"golang.org/x/sys/unix"
)

// A pass is passMagic and a series of operations. They are absolute: applying a pass after a part of it gives the same
// tree as applying it once. Numbers are varints, and strings have their length in front.
const (
	opDelete = 'D' // path; recursive
	opCreate = 'C' // header, content, opClose; replaces whatever has that name
	opUpdate = 'U' // the same for a directory, or for a regular file that keeps its inode
	opData   = 'B' // content: offset, bytes
	opHole   = 'H' // content: offset, length
	opClose  = '.'
	opLink   = 'L' // path, another path of the same file
	opTime   = 'T' // path, modification time
	opFail   = '!' // message; may stand for any other operation
	opEnd    = 'Z' // index ID, size of the tree, whether the result is consistent

	opAllocate = 'A' // content: offset, length; only if the base asks for it
)

const (
	passMagic = "shoal pass 1"

	blockSize  = 16 << 10
	maxData    = 16 * blockSize
	maxAttrs   = 1024
	bufferSize = 64 << 10
)

// header describes a file in a pass.
type header struct {
	path           string
	mode, uid, gid uint32
	mtime          timestamp
	size           int64
	device         uint64
	target         string // of a symbolic link
	attrs          []attr
}

// timestamp holds any time that a file can have. Nanoseconds alone would end in 2262.
type timestamp struct{ sec, nsec int64 }

// encoder writes the elements of passes and indexes. Its first error is returned by err and by Flush.
type encoder struct{ *bufio.Writer }

func newEncoder(w io.Writer) encoder { return encoder{bufio.NewWriterSize(w, bufferSize)} }

func (e encoder) op(b byte)     { _ = e.WriteByte(b) }
func (e encoder) uint(v uint64) { _, _ = e.Write(binary.AppendUvarint(e.AvailableBuffer(), v)) }
func (e encoder) int(v int64)   { e.uint(uint64(v)) }

func (e encoder) err() error {
	_, err := e.Write(nil)
	return err
}

func (e encoder) bool(v bool) {
	if v {
		e.uint(1)
	} else {
		e.uint(0)
	}
}

func (e encoder) string(s string) {
	e.int(int64(len(s)))
	_, _ = e.WriteString(s)
}

func (e encoder) time(t timestamp) {
	e.int(t.sec)
	e.int(t.nsec)
}

func (e encoder) data(offset int64, b []byte) {
	if len(b) == 0 {
		return
	}

	e.op(opData)
	e.int(offset)
	e.int(int64(len(b)))
	_, _ = e.Write(b)
}

func (e encoder) header(op byte, h *header) {
	e.op(op)
	e.string(h.path)
	e.uint(uint64(h.mode))
	e.uint(uint64(h.uid))
	e.uint(uint64(h.gid))
	e.time(h.mtime)
	e.int(h.size)
	e.uint(h.device)
	e.string(h.target)

	e.int(int64(len(h.attrs)))
	for _, a := range h.attrs {
		e.string(a.name)
		e.string(a.value)
	}
}

// decoder reads what an encoder wrote. It keeps its first error, after which its results mean nothing.
type decoder struct {
	r   *bufio.Reader
	err error
	buf []byte
}

func newDecoder(r io.Reader) *decoder {
	return &decoder{r: bufio.NewReaderSize(r, bufferSize), buf: make([]byte, maxData)}
}

func (d *decoder) fail(err error) {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}

	if d.err == nil {
		d.err = err
	}
}

func (d *decoder) expect(magic string) {
	if got := d.string(); got != magic {
		d.fail(fmt.Errorf("expected the format %q, found %.20q", magic, got))
	}
}

// op returns the next operation, or 0 after an error.
func (d *decoder) op() byte {
	if d.err != nil {
		return 0
	}

	b, err := d.r.ReadByte()
	d.fail(err)
	if b == opFail {
		d.fail(SourceError(d.string()))
		return 0
	}

	return b
}

// peek returns the next operation without reading it, or 0 if there is none.
func (d *decoder) peek() byte {
	if next, err := d.r.Peek(1); err == nil {
		return next[0]
	}
	return 0
}

func (d *decoder) upTo(limit uint64) uint64 {
	if d.err != nil {
		return 0
	}

	v, err := binary.ReadUvarint(d.r)
	d.fail(err)
	if v > limit {
		d.fail(fmt.Errorf("the number %d exceeds its limit of %d", v, limit))
		return 0
	}

	return v
}

func (d *decoder) uint() uint64    { return d.upTo(math.MaxUint64) }
func (d *decoder) uint32() uint32  { return uint32(d.upTo(math.MaxUint32)) }
func (d *decoder) int() int64      { return int64(d.upTo(math.MaxInt64)) }
func (d *decoder) bool() bool      { return d.upTo(1) == 1 }
func (d *decoder) string() string  { return string(d.bytes(maxAttrBytes)) }
func (d *decoder) time() timestamp { return timestamp{int64(d.uint()), int64(d.upTo(1e9 - 1))} }

// bytes returns a string that is valid until the next call.
func (d *decoder) bytes(limit uint64) []byte { return d.read(int(d.upTo(limit))) }

func (d *decoder) read(n int) []byte {
	_, err := io.ReadFull(d.r, d.buf[:n])
	d.fail(err)
	return d.buf[:n]
}

// path returns "." or a clean path below it. Unlike [io/fs.ValidPath], it accepts names that are not UTF-8.
func (d *decoder) path() string {
	p := string(d.bytes(unix.PathMax))
	if p == "." {
		return p
	}

	for name := range strings.SplitSeq(p, "/") {
		if name == "" || name == "." || name == ".." {
			d.fail(fmt.Errorf("invalid path %q", p))
		}
	}

	return p
}

// childPath is like path, but refuses the root.
func (d *decoder) childPath() string {
	p := d.path()
	if p == "." {
		d.fail(errors.New("the root cannot be replaced"))
	}
	return p
}

func (d *decoder) header(name string) *header {
	h := &header{
		path:   name,
		mode:   d.uint32(),
		uid:    d.uint32(),
		gid:    d.uint32(),
		mtime:  d.time(),
		size:   d.int(),
		device: d.uint(),
		target: d.string(),
	}
	for range d.upTo(maxAttrs) {
		key := string(d.bytes(unix.NAME_MAX))
		h.attrs = append(h.attrs, attr{key, d.string()})
	}

	return h
}
