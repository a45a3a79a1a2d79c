package treecopy

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"shoal.dev/shoal/internal/lib/durable"
)

// ErrUnknownBase means that a source lacks the index on which a pass was to build.
var ErrUnknownBase = errors.New("the source has no index of the copy")

// SourceError is an error that a source has written into a pass, as the receiver gets it. A pass carries nothing of an
// error but its text. So an error that a receiver must recognize is declared as a constant of this type, which
// [errors.Is] finds on both ends. Its text is then part of the protocol between versions.
type SourceError string

func (e SourceError) Error() string { return string(e) }

// Base describes what a copy holds, for its source.
type Base struct {
	// Index names the index of the last pass that the copy has received. If it is empty, Survey holds an index.
	Index  string
	Survey io.Reader
	// Keep names another index that the source should keep, because the copy may roll back to it.
	Keep string
	// Allocates asks for the room that files have reserved.
	Allocates bool
}

// Source writes the passes for one copy of a tree, one at a time.
type Source struct {
	// Dir holds the tree.
	Dir string
	// IndexDir belongs to the source, and should be on the tree's file system. Losing it costs only time.
	IndexDir string
	// Still promises that nothing writes to the tree, so that the pass is consistent.
	Still bool
	// IsShared means that other copies link and unlink the files of a Still tree, which changes nothing but their ctime.
	IsShared bool
	// Freeze, if set, makes the pass consistent by calling read while nothing writes. It must return an error if read
	// does, or if a writer has resumed early. read does not wait for the receiver.
	Freeze func(ctx context.Context, read func(context.Context) error) error
}

// Send writes a pass that turns base into the tree. It writes nothing if it returns [ErrUnknownBase]. Other errors
// are also written, and the receiver returns them as a [SourceError].
func (src Source) Send(ctx context.Context, w io.Writer, base Base) error {
	old, err := src.loadIndex(base)
	if errors.Is(err, ErrUnknownBase) {
		return err
	}

	out := newEncoder(w)
	out.string(passMagic)
	if err == nil {
		defer old.release()
		err = src.sendPass(ctx, out, old, base)
	}

	if errors.Is(err, ErrBusy) {
		err = ErrBusy // the receiver knows it by its whole text
	}

	if err != nil {
		out.op(opFail)
		out.string(err.Error())
	}

	return cmp.Or(err, out.Flush())
}

func (src Source) loadIndex(base Base) (*index, error) {
	if base.Index == "" {
		return readIndex(base.Survey)
	}

	f, err := os.OpenInRoot(src.IndexDir, base.Index)
	if err != nil {
		return nil, ErrUnknownBase
	}
	defer f.Close()

	x, err := readIndex(f)
	if err != nil && !errors.Is(err, ErrBusy) {
		return nil, ErrUnknownBase
	}

	return x, err
}

func (src Source) sendPass(ctx context.Context, out encoder, old *index, base Base) error {
	if err := os.MkdirAll(src.IndexDir, 0o700); err != nil && src.Freeze != nil { // see saveIndex
		return err
	}

	r, err := openRoot(src.Dir)
	if err != nil {
		return err
	}
	defer r.close()

	s := newSender(r, out, old)
	defer s.close()

	s.allocates, s.isShared = base.Allocates, src.IsShared
	s.still = src.Still || src.Freeze != nil
	if src.Freeze != nil {
		err = src.sendFrozen(ctx, s)
	} else {
		err = s.sendTree(ctx)
	}
	if err != nil {
		return err
	}

	id := base.Index
	if s.changed {
		id = rand.Text()
		src.saveIndex(s.new, id, base)
	}

	out.op(opEnd)
	out.string(id)
	out.int(s.size)
	out.bool(s.still || !s.changed) // if no file has changed between two scans, the tree was still between them
	return nil
}

// sendFrozen writes the operations to a file during the freeze, and sends them afterwards.
func (src Source) sendFrozen(ctx context.Context, s *sender) error {
	spool, err := createUnnamed(src.IndexDir)
	if err != nil {
		return err
	}
	defer spool.Close()

	out, spooled := s.out, newEncoder(spool)
	s.out, s.differ.out = spooled, spooled
	s.cloneDir = src.IndexDir
	if err := src.Freeze(ctx, s.sendTree); err != nil {
		return err
	}
	if err := spooled.Flush(); err != nil {
		return err
	}

	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if _, err := io.Copy(out, spool); err != nil {
		return err
	}

	s.out, s.differ.out = out, out
	return s.sendClones(ctx)
}

// saveIndex stores x and removes the indexes that the copy no longer needs. It ignores errors, so that data can leave
// a full disk: without an index, the next pass asks for a survey.
func (src Source) saveIndex(x *index, id string, base Base) {
	src.removeIndexes(base)
	_ = durable.Write(filepath.Join(src.IndexDir, id), 0o600, x.write)
}

// removeIndexes removes the indexes that base does not name, as far as it can.
func (src Source) removeIndexes(base Base) {
	files, _ := os.ReadDir(src.IndexDir)
	for _, f := range files {
		if !slices.Contains([]string{base.Index, base.Keep}, f.Name()) {
			_ = os.Remove(filepath.Join(src.IndexDir, f.Name()))
		}
	}
}
