package carry

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/volume/treecopy"
)

const (
	// roomCheckBytes is how much is copied between two looks at the disk.
	roomCheckBytes = 4 << 20
	// busyInterval is the pause of a pass for which others have left no memory.
	busyInterval = time.Second
)

var errNoRoom = errors.New("the disk is nearly full: make room")

// receiver takes passes for a side, into a draft or into the journal of its volume.
type receiver struct {
	to      fleet.Side
	copy    *treecopy.Copy
	isDraft bool
	// tree is kept open, so that no other directory gets its inode.
	tree *os.File
	// before describes a volume that has a journal, as the first pass has found it.
	before treecopy.Summary
	// diskDir is on the disk that passes fill.
	diskDir string

	source *volume.Volume
	size   int64 // of the source at the last pass
}

func (t *twins) dropReceiver() {
	if t.receiver != nil {
		t.receiver.tree.Close()
		t.receiver = nil
	}
}

func (t *twins) journalDir(side fleet.Side) string { return filepath.Join(t.dir, "for-"+string(side)) }

// pull makes one pass towards a side. isStill promises that nothing writes.
func (t *twins) pull(ctx context.Context, to fleet.Side, isStill bool) (*receiver, error) {
	from, err := t.findWhole(ctx, to.Other())
	if err != nil {
		return nil, err
	}

	r, err := t.prepareReceiver(ctx, from, to)
	if err != nil {
		return nil, err
	}

	if t.neededRoom > 0 && roomAt(r.diskDir) < t.neededRoom {
		return nil, errNoRoom
	}

	t.neededRoom = 0
	source := treecopy.Source{Dir: from.Mountpoint, IndexDir: filepath.Join(t.dir, "indexes"), Still: isStill}
	pass, err := r.pullWhenFree(ctx, source)
	if errors.Is(err, errNoRoom) || errors.Is(err, unix.ENOSPC) {
		return nil, t.giveRoomBack(ctx, r)
	}

	r.source, r.size = from, pass.Size
	return r, err
}

// giveRoomBack removes what passes have written, for the sake of the programs that serve. It always returns an error.
func (t *twins) giveRoomBack(ctx context.Context, r *receiver) error {
	t.dropReceiver()
	err := r.copy.Rollback()
	if r.isDraft {
		err = t.removeDraft(ctx, r.to)
	}

	room := roomAt(r.diskDir)
	t.neededRoom = room + room/10 + roomCheckBytes
	return errors.Join(errNoRoom, err)
}

// findWhole returns a side's volume once that holds a state which a container can use.
func (t *twins) findWhole(ctx context.Context, side fleet.Side) (*volume.Volume, error) {
	if err := t.complete(ctx, side); err != nil {
		return nil, err
	}

	v, err := t.find(ctx, side, t.name)
	switch {
	case err != nil:
		return nil, err
	case v == nil || !isLocal(v) || isMissing(v.Mountpoint):
		return nil, fmt.Errorf("%s has lost it, so it has to be copied from %s", side, side.Other())
	case t.note.Writing == side:
		return nil, fmt.Errorf("it is incomplete in %s, so it has to be copied from %s", side, side.Other())
	}

	return v, nil
}

// complete applies the rest of a journal whose application was cut off. If there is none that fits the side's volume,
// the note goes on naming that side.
func (t *twins) complete(ctx context.Context, side fleet.Side) error {
	if t.note.Writing != side || treecopy.ReadVersion(t.journalDir(side)) == nil {
		return nil
	}

	t.dropReceiver()
	v, err := t.find(ctx, side, t.name)
	if err != nil || isVacant(v) || !isLocal(v) { // a prune may have removed the one that the journal is for
		return err
	}

	c, err := treecopy.OpenCopyAt(t.journalDir(side), v.Mountpoint)
	if err != nil {
		return err
	}
	if err := c.Settle(ctx); err != nil {
		return fmt.Errorf("completing it in %s: %w", side, err)
	}

	return t.endWriting(side)
}

// prepareReceiver returns the receiver of the earlier passes if nothing else has touched its tree, or else a new one.
func (t *twins) prepareReceiver(ctx context.Context, from *volume.Volume, to fleet.Side) (*receiver, error) {
	if err := t.checkUnused(ctx, to, false); err != nil {
		return nil, err
	}
	if err := t.complete(ctx, to); err != nil {
		return nil, err
	}

	dest, err := t.find(ctx, to, t.name)
	if err != nil {
		return nil, err
	}

	r := &receiver{to: to, isDraft: isVacant(dest), diskDir: t.dir}
	if r.isDraft {
		dest, err = t.createDraft(ctx, from, to)
	} else {
		r.before, err = t.checkOverwritable(ctx, dest, to)
	}
	if err != nil {
		return nil, err
	}

	if old := t.receiver; old != nil && old.to == to && old.before == r.before && old.fills(dest.Mountpoint) {
		return old, nil
	}

	t.dropReceiver()
	if err := r.open(t.journalDir(to), dest.Mountpoint, t.note.Writing != to); err != nil {
		return nil, err
	}

	t.receiver = r
	return r, nil
}

func (t *twins) createDraft(ctx context.Context, from *volume.Volume, to fleet.Side) (*volume.Volume, error) {
	draft, err := t.create(ctx, to, t.sibling(draftSuffix), t.ownLabels(), from.Options)
	if err == nil && (!t.isOwn(draft) || !isLocal(draft)) {
		return nil, fmt.Errorf("%s has a volume %s, whose name the copy needs: remove it", to, draft.Name)
	}

	return draft, err
}

func (t *twins) removeDraft(ctx context.Context, side fleet.Side) error {
	draft, err := t.find(ctx, side, t.sibling(draftSuffix))
	if draft != nil && t.isOwn(draft) {
		_, err = t.host.api(side).VolumeRemove(ctx, draft.Name, client.VolumeRemoveOptions{})
	}

	return err
}

// checkOverwritable describes a side's volume, unless passes must not replace its files. Changes of Docker's own are a
// risk that the plan has named.
func (t *twins) checkOverwritable(ctx context.Context, v *volume.Volume, side fleet.Side) (treecopy.Summary, error) {
	if !isLocal(v) {
		return treecopy.Summary{}, fmt.Errorf("it has options or a plugin in %s: remove it there", side)
	}

	files, err := treecopy.Summarize(ctx, v.Mountpoint)
	if err == nil && side == fleet.Shoal && t.note.hasOwnChanges(side, files.Changed) {
		err = errors.New("it has changes in Shoal that Docker lacks: if you do not need them, remove it in Shoal")
	}

	return files, err
}

// open begins anew, with a survey of the tree. A volume that is not whole has nothing for a journal to protect.
func (r *receiver) open(journalDir, tree string, isWhole bool) (err error) {
	if err := os.RemoveAll(journalDir); err != nil {
		return err
	}

	r.copy, err = treecopy.OpenCopyAt(journalDir, tree)
	if err != nil {
		return err
	}

	if r.isDraft || !isWhole {
		r.diskDir = filepath.Dir(filepath.Dir(tree)) // that of all volumes
	} else if err := r.copy.Adopt(treecopy.Version{}); err != nil {
		return err
	}

	r.copy.Room = func() int64 { return roomAt(tree) }
	r.tree, err = os.Open(tree)
	return err
}

// fills reports whether dir is the receiver's tree.
func (r *receiver) fills(dir string) bool {
	opened, openedErr := r.tree.Stat()
	named, namedErr := os.Stat(dir)
	return openedErr == nil && namedErr == nil && os.SameFile(opened, named) && dir == r.copy.Dir()
}

func roomAt(dir string) int64 {
	d, _ := describeDisk(dir) // a disk that does not answer has no room
	return d.room()
}

// pullWhenFree makes a pass, and waits for as long as others leave no memory for it.
func (r *receiver) pullWhenFree(ctx context.Context, source treecopy.Source) (treecopy.Pass, error) {
	pass, err := r.pullFrom(ctx, source)
	for errors.Is(err, treecopy.ErrBusy) && wait.Sleep(ctx, busyInterval) == nil {
		pass, err = r.pullFrom(ctx, source)
	}

	return pass, err
}

func (r *receiver) pullFrom(ctx context.Context, source treecopy.Source) (treecopy.Pass, error) {
	return r.copy.Pull(ctx, func(ctx context.Context, base treecopy.Base) (io.ReadCloser, error) {
		reader, writer := io.Pipe()
		s := &passStream{pipe: reader, diskDir: r.diskDir, sent: make(chan struct{})}
		go func() {
			defer close(s.sent)
			writer.CloseWithError(source.Send(ctx, writer, base))
		}()

		// An unknown base shows in place of the first bytes, and has to be this function's error.
		s.buffered = bufio.NewReader(reader)
		if _, err := s.buffered.Peek(1); err != nil {
			s.Close()
			return nil, err
		}

		return s, nil
	})
}

// passStream is a pass as its source writes it. It ends before the disk is full.
type passStream struct {
	pipe      *io.PipeReader
	buffered  *bufio.Reader
	sent      chan struct{} // closed when the source has returned
	diskDir   string
	unchecked int // bytes
}

func (s *passStream) Read(b []byte) (int, error) {
	if s.unchecked > roomCheckBytes {
		if roomAt(s.diskDir) == 0 {
			return 0, errNoRoom
		}

		s.unchecked = 0
	}

	n, err := s.buffered.Read(b)
	s.unchecked += n
	return n, err
}

func (s *passStream) Close() error {
	err := s.pipe.Close()
	<-s.sent
	return err
}

// install renames a draft that has had its last pass into the volume.
func (t *twins) install(ctx context.Context, r *receiver) error {
	if err := t.beginWriting(r.to); err != nil {
		return err
	}

	dest, err := t.create(ctx, r.to, t.name, r.source.Labels, r.source.Options)
	if err != nil {
		return err
	}
	if err := durable.Rename(r.copy.Dir(), dest.Mountpoint); err != nil { // it replaces no directory with files
		return err
	}

	return t.removeDraft(ctx, r.to)
}

// apply applies a journal that has had its last pass. From its commit on, it is completed even if the caller leaves.
func (t *twins) apply(ctx context.Context, r *receiver) error {
	if r.size-r.before.Size > roomAt(r.copy.Dir()) {
		return t.giveRoomBack(ctx, r)
	}

	if err := t.beginWriting(r.to); err != nil {
		return err
	}
	if err := r.copy.Commit(treecopy.Version{}); err != nil {
		return err
	}
	if err := r.copy.Settle(context.WithoutCancel(ctx)); err != nil {
		return err
	}

	return t.removeDraft(ctx, r.to) // one that a kill has left
}
