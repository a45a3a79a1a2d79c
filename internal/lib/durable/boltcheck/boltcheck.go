// Package boltcheck verifies the structure of a bbolt file without using bbolt, which trusts its pages: one flipped bit
// can make it fault, loop, or panic in its own goroutines.
package boltcheck

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
)

// The format is version 2 (go.etcd.io/bbolt/internal/common), in host byte order, with sizes in bytes:
//
//	page:           id (8), flags (2), count (2), overflow (4), elements, keys and values; overflow pages follow
//	meta:           page header, magic (4), version (4), page size (4), flags (4), root bucket (8+8), free list (8),
//	                pages in use (8), transaction (8), FNV-1a checksum (8); the newer valid one of pages 0 and 1 wins
//	branch element: key offset from the element (4), key size (4), child page (8)
//	leaf element:   flags (4; 1 marks a bucket), key offset (4), key size (4), value size (4)
//	bucket:         root page (8), sequence (8), then an inline page if the root is 0
const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2

	pageHeaderSize = 16
	metaSize       = 64
	elementSize    = 16
	bucketSize     = 16

	flagBranch = 1
	flagLeaf   = 2
	flagMeta   = 4
	flagFree   = 16
	flagBucket = 1

	noFreeList = ^uint64(0)

	minPageSize = 1 << 10
	maxPageSize = 1 << 16
	// maxDepth is far deeper than any real tree.
	maxDepth = 32
)

var byteOrder = binary.NativeEndian

// Verify checks every bucket of a file that is not in use. bbolt has no checksums, so a changed value passes.
func Verify(file io.ReaderAt) error {
	p, err := NewReader(file)
	if err != nil {
		return err
	}

	var visit func(Element) error
	visit = func(e Element) error {
		if !e.Bucket {
			return nil
		}

		return p.WalkBucket(e.Value, visit)
	}
	if err := p.Walk(visit); err != nil {
		return err
	}

	return p.CheckFreeList()
}

// Reader reads a bbolt file.
type Reader struct {
	file      io.ReaderAt
	pageSize  int
	pageCount uint64 // pages in use
	root      uint64 // page of the root bucket
	freeList  uint64 // page of the free list, or noFreeList
	seen      map[uint64]bool
}

// Element is a key and value in a leaf page. It is valid only during the callback that receives it.
type Element struct {
	Bucket     bool
	Key, Value []byte
}

// NewReader returns a reader based on the newest valid meta page.
func NewReader(r io.ReaderAt) (*Reader, error) {
	var best []byte
	for size := minPageSize; size <= maxPageSize; size <<= 1 {
		for i := range int64(2) {
			b := make([]byte, pageHeaderSize+metaSize)
			_, err := r.ReadAt(b, i*int64(size))
			if errors.Is(err, io.EOF) {
				continue
			}
			if err != nil {
				return nil, err
			}

			m := b[pageHeaderSize:]
			if !validMeta(m) || int(byteOrder.Uint32(m[8:])) != size || byteOrder.Uint16(b[8:]) != flagMeta {
				continue
			}

			if best == nil || byteOrder.Uint64(m[48:]) > byteOrder.Uint64(best[48:]) {
				best = m
			}
		}
	}

	if best == nil {
		return nil, errors.New("it has no valid meta page")
	}

	return &Reader{
		file:      r,
		pageSize:  int(byteOrder.Uint32(best[8:])),
		root:      byteOrder.Uint64(best[16:]),
		freeList:  byteOrder.Uint64(best[32:]),
		pageCount: byteOrder.Uint64(best[40:]),
		seen:      map[uint64]bool{},
	}, nil
}

func validMeta(m []byte) bool {
	h := fnv.New64a()
	h.Write(m[:56])
	return byteOrder.Uint32(m) == boltMagic &&
		byteOrder.Uint32(m[4:]) == boltVersion &&
		byteOrder.Uint64(m[56:]) == h.Sum64()
}

// readPage reads a page and its overflow pages.
func (p *Reader) readPage(id uint64) ([]byte, error) {
	if id < 2 || id >= p.pageCount {
		return nil, fmt.Errorf("page %d is out of range (%d pages)", id, p.pageCount)
	}

	head := make([]byte, pageHeaderSize)
	if _, err := p.file.ReadAt(head, int64(id)*int64(p.pageSize)); err != nil {
		return nil, fmt.Errorf("it is truncated at page %d of %d: %w", id, p.pageCount, err)
	}

	overflow := uint64(byteOrder.Uint32(head[12:]))
	if byteOrder.Uint64(head) != id || id+overflow >= p.pageCount {
		return nil, fmt.Errorf("the header of page %d is wrong", id)
	}

	for i := id; i <= id+overflow; i++ {
		if p.seen[i] {
			return nil, fmt.Errorf("page %d is used twice", i)
		}

		p.seen[i] = true
	}

	b := make([]byte, int(overflow+1)*p.pageSize)
	if _, err := p.file.ReadAt(b, int64(id)*int64(p.pageSize)); err != nil {
		return nil, fmt.Errorf("it is truncated in page %d of %d: %w", id, p.pageCount, err)
	}

	return b, nil
}

// Walk calls fn, in key order, for each top-level element.
func (p *Reader) Walk(fn func(Element) error) error {
	return p.walkTree(p.root, nil, nil, 0, fn)
}

// WalkBucket walks a nested bucket, given its value in the parent.
func (p *Reader) WalkBucket(value []byte, fn func(Element) error) error {
	if len(value) < bucketSize {
		return errors.New("a bucket is truncated")
	}
	if root := byteOrder.Uint64(value); root != 0 {
		return p.walkTree(root, nil, nil, 0, fn)
	}
	return p.walkLeaf(value[bucketSize:], 0, nil, nil, fn)
}

// walkTree walks the subtree at page id. Its keys must be in [low, high), where nil means unbounded.
func (p *Reader) walkTree(id uint64, low, high []byte, depth int, fn func(Element) error) error {
	b, err := p.readPage(id)
	if err != nil {
		return err
	}

	switch byteOrder.Uint16(b[8:]) {
	case flagLeaf:
		return p.walkLeaf(b, id, low, high, fn)
	case flagBranch:
	default:
		return fmt.Errorf("page %d has an unknown type", id)
	}

	if depth >= maxDepth {
		return fmt.Errorf("page %d is too deep", id)
	}

	n := int(byteOrder.Uint16(b[10:]))
	if n == 0 {
		return fmt.Errorf("page %d is empty", id)
	}

	keys, children := make([][]byte, n), make([]uint64, n)
	for i := range n {
		offset := pageHeaderSize + i*elementSize
		if offset+elementSize > len(b) {
			return fmt.Errorf("page %d has too many elements", id)
		}

		e := b[offset:]
		keys[i], _, err = keyAndValue(e, byteOrder.Uint32(e), byteOrder.Uint32(e[4:]), 0)
		if err != nil {
			return fmt.Errorf("element %d of page %d: %w", i, id, err)
		}

		children[i] = byteOrder.Uint64(e[8:])
		if !keyInRange(keys[i], low, high) || i > 0 && bytes.Compare(keys[i-1], keys[i]) >= 0 {
			return fmt.Errorf("element %d of page %d is out of order", i, id)
		}
	}

	for i := range n {
		upper := high
		if i+1 < n {
			upper = keys[i+1]
		}

		if err := p.walkTree(children[i], keys[i], upper, depth+1, fn); err != nil {
			return err
		}
	}

	return nil
}

// walkLeaf walks the elements of the leaf page b. id is used only in errors.
func (p *Reader) walkLeaf(b []byte, id uint64, low, high []byte, fn func(Element) error) error {
	if len(b) < pageHeaderSize || byteOrder.Uint16(b[8:]) != flagLeaf {
		return fmt.Errorf("page %d is not a leaf", id)
	}

	var last []byte
	for i := range int(byteOrder.Uint16(b[10:])) {
		offset := pageHeaderSize + i*elementSize
		if offset+elementSize > len(b) {
			return fmt.Errorf("page %d has too many elements", id)
		}

		e := b[offset:]
		flags := byteOrder.Uint32(e)
		k, v, err := keyAndValue(e, byteOrder.Uint32(e[4:]), byteOrder.Uint32(e[8:]), byteOrder.Uint32(e[12:]))
		if err != nil || flags > flagBucket {
			return fmt.Errorf("element %d of page %d has a wrong size or kind", i, id)
		}
		if !keyInRange(k, low, high) || i > 0 && bytes.Compare(last, k) >= 0 {
			return fmt.Errorf("element %d of page %d is out of order", i, id)
		}

		last = k
		if err := fn(Element{flags == flagBucket, k, v}); err != nil {
			return err
		}
	}

	return nil
}

func keyInRange(k, low, high []byte) bool {
	return (low == nil || bytes.Compare(k, low) >= 0) && (high == nil || bytes.Compare(k, high) < 0)
}

// keyAndValue extracts an element's key and value. e is the rest of the page, starting at the element.
func keyAndValue(e []byte, pos, ksize, vsize uint32) (k, v []byte, err error) {
	end := uint64(pos) + uint64(ksize) + uint64(vsize)
	if pos < elementSize || ksize == 0 || end > uint64(len(e)) {
		return nil, nil, errors.New("it is empty or larger than its page")
	}
	return e[pos : pos+ksize], e[pos+ksize : end], nil
}

// CheckFreeList verifies the list of free pages, if the file has one. Call it after all walks.
func (p *Reader) CheckFreeList() error {
	if p.freeList == noFreeList {
		return nil
	}

	b, err := p.readPage(p.freeList)
	if err != nil {
		return err
	}

	n := uint64(byteOrder.Uint16(b[10:]))
	ids := b[pageHeaderSize:]
	if n == 0xffff { // the real count comes first
		n, ids = byteOrder.Uint64(ids), ids[8:]
	}

	if byteOrder.Uint16(b[8:]) != flagFree || n > uint64(len(ids)/8) {
		return fmt.Errorf("page %d is not a free list", p.freeList)
	}

	for i := range n {
		if id := byteOrder.Uint64(ids[8*i:]); id < 2 || id >= p.pageCount || p.seen[id] {
			return fmt.Errorf("page %d is free and in use", id)
		}
	}

	return nil
}
