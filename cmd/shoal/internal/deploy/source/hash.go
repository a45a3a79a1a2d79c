package source

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

const (
	// readers is the number of files that are hashed at a time.
	readers = 8
	// bufferSize is the size of one read, in bytes.
	bufferSize = 128 << 10
)

// sum is the hash of a file's content.
type sum [sha256.Size]byte

// Of returns the Source of an image that is made of the tree with this hash, by these options. They must encode as
// JSON, and a change of that encoding changes every Source.
func Of(treeHash string, options any) (string, error) {
	encoded, err := json.Marshal(options)
	if err != nil {
		return "", err
	}

	return fmt.Sprintf("sha256:%x", sha256.Sum256(append([]byte(treeHash+"\n"), encoded...))), nil
}

// Hash returns the hash of the tree's entries and of the files' content. It does not read a file of a large tree
// again whose size and time are those of the last call, also in an earlier process.
func (t *Tree) Hash(ctx context.Context) (string, error) {
	known := loadMemo(t)
	sums := make([]sum, len(t.Entries))

	var next atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	for range readers {
		group.Go(func() error {
			buffer := make([]byte, bufferSize)
			for i := next.Add(1) - 1; i < int64(len(sums)) && ctx.Err() == nil; i = next.Add(1) - 1 {
				var err error
				sums[i], err = t.sumOf(t.Entries[i], known, buffer)
				if err != nil {
					return err
				}
			}

			return context.Cause(ctx)
		})
	}
	if err := group.Wait(); err != nil {
		return "", err
	}

	known.save(t, sums)
	t.sums = sums
	return t.combine(sums), nil
}

// Sum returns the hash of the content of the entry at an index. [Tree.Hash] must have been called.
func (t *Tree) Sum(index int) []byte { return t.sums[index][:] }

// WriteFile writes the content of the entry at an index to w. It fails if that is not what [Tree.Hash] has covered.
func (t *Tree) WriteFile(w io.Writer, index int) error {
	e := t.Entries[index]
	written, err := t.copyFile(w, e, make([]byte, min(e.Size+1, bufferSize)))
	if err == nil && written != t.sums[index] {
		loadMemo(t).remove() // it may be what is wrong
		return t.changedError(e)
	}

	return err
}

func (t *Tree) changedError(e Entry) error {
	return errors.New(t.localPath(e.Path) + " changed while it was read: try again")
}

// sumOf returns the sum of an entry's content, which is zero unless it is a file.
func (t *Tree) sumOf(e Entry, known *memo, buffer []byte) (sum, error) {
	if !e.Mode.IsRegular() {
		return sum{}, nil
	}
	if s, ok := known.find(e); ok {
		return s, nil
	}

	return t.copyFile(io.Discard, e, buffer)
}

// copyFile writes as much of a file to w as it had at the scan, and returns the sum of that.
func (t *Tree) copyFile(w io.Writer, e Entry, buffer []byte) (sum, error) {
	f, err := os.Open(t.localPath(e.Path))
	if err != nil {
		return sum{}, err
	}
	defer f.Close()

	h := sha256.New()
	n, err := io.CopyBuffer(io.MultiWriter(w, h), io.LimitReader(f, e.Size), buffer)
	if err == nil && n < e.Size {
		err = t.changedError(e)
	}

	return sum(h.Sum(nil)), err
}

// combine returns the hash of the entries, given the sum of each.
func (t *Tree) combine(sums []sum) string {
	h := sha256.New()
	for i, e := range t.Entries {
		fmt.Fprintf(h, "%s\x00%o\x00%s\x00%s", e.Path, uint32(e.Mode), e.Link, sums[i][:])
	}
	return fmt.Sprintf("sha256:%x", h.Sum(nil))
}
