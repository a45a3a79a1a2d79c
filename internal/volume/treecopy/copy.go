package treecopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/onefs"
)

// The files in a copy's directory.
const (
	dataDirName    = "_data"   // as in a volume, which a copy can become by one rename
	journalDirName = "journal" // passes that are not applied yet, named 0, 1, …
	recordFileName = "copy.json"
	recordFormat   = durable.Format(1)
)

// Version identifies a consistent state of a tree. Its fields mean nothing to this package.
type Version struct {
	Epoch uint64
	At    time.Time
	Size  int64
	// Node is the ID under which the machine has made the copy. Version 0.2.0 wrote none.
	Node string `json:",omitempty"`
	// Move and Next are set if this state is final: it begins the epoch Next if that move completes.
	Move string `json:",omitempty"`
	Next uint64 `json:",omitempty"`
	// IsForOwnDisk means that a final state is to be written to a disk that a user has mounted for the volume. SavedDisk
	// identifies that disk once its former files have been set aside.
	IsForOwnDisk bool   `json:",omitempty"`
	SavedDisk    string `json:",omitempty"`
}

// record is the content of copy.json.
type record struct {
	Version *Version // nil while the tree is incomplete
	Index   string   // the source's index of that version, if known
	Journal int      // the number of passes that belong to the version and may not be applied yet
	// SharesFiles means that files of the tree may belong to other copies too; see [Copy.StartFrom].
	SharesFiles bool `json:",omitempty"`
}

// Copy is a directory that receives passes. Once it holds a version, it collects further passes in a journal, so that
// any failure or crash leaves that version or the next. It is not safe for concurrent use.
type Copy struct {
	// Room, if set, returns how many bytes may still be allocated for files that have reserved room.
	Room func() int64

	dir, tree string
	record

	last     Pass // the last one received
	received int  // passes in the journal that are not committed

	shared     sharedFiles // from [Copy.StartFrom] until the commit
	isUnsynced bool        // the links of StartFrom may not be on the disk yet
}

// Fetch requests a pass from a [Source].
type Fetch func(ctx context.Context, base Base) (io.ReadCloser, error)

// OpenCopy opens the copy in dir, or creates an empty one. Passes that were not committed are dropped.
func OpenCopy(dir string) (*Copy, error) { return OpenCopyAt(dir, TreeDir(dir)) }

// OpenCopyAt is [OpenCopy] for a tree that lies elsewhere. dir holds the record and the journal.
func OpenCopyAt(dir, tree string) (*Copy, error) {
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}

	c := &Copy{dir: dir, tree: tree}
	err := recordFormat.Read(filepath.Join(dir, recordFileName), &c.record)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	// If the tree was moved away, the record must not vouch for a new, empty one.
	if _, err := os.Lstat(c.Dir()); errors.Is(err, fs.ErrNotExist) && c.Version != nil {
		if err := c.save(record{}); err != nil {
			return nil, err
		}
	}

	if err := durable.MkdirAll(c.Dir(), 0o700); err != nil {
		return nil, err
	}

	return c, c.Rollback()
}

// ReadVersion returns the version of the copy in dir, or nil if it has none that can be read. It changes nothing.
func ReadVersion(dir string) *Version {
	var r record
	if recordFormat.Read(filepath.Join(dir, recordFileName), &r) != nil {
		return nil
	}
	return r.Version
}

// Dir returns the directory of the tree. It holds the copy's version after [Copy.Settle] has succeeded.
func (c *Copy) Dir() string { return c.tree }

func (c *Copy) journalDir() string       { return filepath.Join(c.dir, journalDirName) }
func (c *Copy) journalFile(n int) string { return filepath.Join(c.journalDir(), strconv.Itoa(n)) }

func (c *Copy) save(r record) error {
	r.SharesFiles = r.SharesFiles || c.SharesFiles
	if err := recordFormat.Write(filepath.Join(c.dir, recordFileName), r); err != nil {
		return err
	}

	c.record = r
	return nil
}

// Pull receives one pass.
func (c *Copy) Pull(ctx context.Context, fetch Fetch) (Pass, error) {
	if c.SharesFiles && c.shared == nil {
		return Pass{}, errSharesFiles
	}
	if err := c.Settle(ctx); err != nil {
		return Pass{}, err
	}

	c.last.Consistent = false
	stream, err := c.request(ctx, fetch)
	if err != nil {
		return Pass{}, err
	}
	defer stream.Close()

	receive := c.applyPass
	if c.Version != nil {
		receive = c.journalPass
	}

	p, err := receive(ctx, stream)
	if err != nil {
		return Pass{}, err
	}

	c.last = p
	return p, nil
}

func (c *Copy) request(ctx context.Context, fetch Fetch) (io.ReadCloser, error) {
	// A copy that shares files reserves no room for them, which would be a change.
	if c.last.index != "" {
		stream, err := fetch(ctx, Base{Index: c.last.index, Keep: c.Index, Allocates: !c.SharesFiles})
		if !errors.Is(err, ErrUnknownBase) {
			return stream, err
		}
	}

	if err := c.Rollback(); err != nil { // a survey does not see the journal
		return nil, err
	}

	var index bytes.Buffer
	if err := survey(ctx, c.Dir(), &index); err != nil {
		return nil, err
	}

	return fetch(ctx, Base{Survey: &index, Allocates: !c.SharesFiles})
}

func (c *Copy) applyPass(ctx context.Context, stream io.Reader) (Pass, error) {
	r, err := openRoot(c.Dir())
	if err != nil {
		return Pass{}, err
	}
	defer r.close()

	a := applier{root: r, room: c.Room, shared: c.shared}
	p, err := a.run(ctx, stream)
	if err == nil && (a.changed || c.isUnsynced) {
		err = durable.SyncTree(c.Dir())
		c.isUnsynced = c.isUnsynced && err != nil
	}

	if err != nil && a.changed {
		c.last = Pass{} // no index describes the tree now
	}

	return p, err
}

func (c *Copy) journalPass(ctx context.Context, stream io.Reader) (p Pass, err error) {
	if err := durable.MkdirAll(c.journalDir(), 0o700); err != nil {
		return Pass{}, err
	}

	err = durable.Write(c.journalFile(c.received), 0o600, func(w io.Writer) (err error) {
		p, err = new(applier).run(ctx, io.TeeReader(stream, w))
		return err
	})
	if err == nil {
		c.received++
	}

	return p, err
}

// Commit makes the passes received so far the copy's version. The last one must have been consistent. It is quick, and
// leaves the journal to [Copy.Settle].
func (c *Copy) Commit(v Version) error {
	if !c.last.Consistent {
		return errors.New("the last pass was not consistent")
	}

	next := record{Version: &v, Index: c.last.index, Journal: c.received}
	c.received, c.shared = 0, nil
	c.last.Consistent = false
	if next.Journal > 0 {
		c.record = next // even a write that fails may reach the disk, so the journal must stay from here on
	}

	return c.save(next)
}

// Adopt makes the tree the version v as it is, whoever has written it. The next pass begins with a survey.
func (c *Copy) Adopt(v Version) error {
	if c.Journal > 0 {
		return errors.New("the copy has passes to settle")
	}
	if err := c.save(record{Version: &v}); err != nil {
		return err
	}

	return c.Rollback()
}

// Relabel changes the description of the copy's version.
func (c *Copy) Relabel(v Version) error {
	if c.Version == nil {
		return errors.New("the copy is not complete")
	}

	return c.save(record{Version: &v, Index: c.Index, Journal: c.Journal})
}

// Settle applies the passes that were committed. If they do not fit the tree, the copy loses its version.
func (c *Copy) Settle(ctx context.Context) error {
	if c.Journal == 0 {
		return nil
	}
	if err := c.save(c.record); err != nil { // Commit may have failed to
		return err
	}

	for n := range c.Journal {
		err := c.applyJournalFile(ctx, c.journalFile(n))
		if err != nil && (ctx.Err() != nil || isShortage(err)) {
			return err
		}
		if err != nil {
			return errors.Join(fmt.Errorf("the copy in %s is damaged: %w", c.dir, err), c.Invalidate())
		}
	}

	c.last = Pass{index: c.Index}
	return c.save(record{Version: c.Version, Index: c.Index})
}

// isShortage reports whether err is for lack of something that may be there later.
func isShortage(err error) bool {
	errno, _ := errors.AsType[unix.Errno](err)
	return errno == unix.ENOSPC || errno == unix.EDQUOT || errno == unix.ENOMEM || errno.Temporary()
}

// applyJournalFile applies a pass and removes it, for it cannot be repeated once the next has begun.
func (c *Copy) applyJournalFile(ctx context.Context, name string) error {
	f, err := os.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()

	if _, err := c.applyPass(ctx, f); err != nil {
		return err
	}

	return durable.Remove(name)
}

// Rollback drops the passes since the last commit. A copy without a version has applied them, and keeps them.
func (c *Copy) Rollback() error {
	c.received = 0
	if c.Version != nil {
		c.last = Pass{index: c.Index}
	}

	if c.Journal > 0 {
		return nil
	}

	return os.RemoveAll(c.journalDir())
}

// Invalidate gives up the copy's version. Its files stay, so that they need not be sent again.
func (c *Copy) Invalidate() error {
	if err := c.save(record{}); err != nil {
		return err
	}

	c.last = Pass{}
	return c.Rollback()
}

// Replace discards the copy's content, and lets fill write or rename a tree of version v into an empty directory.
func (c *Copy) Replace(v Version, fill func(dir string) error) error {
	if err := c.Invalidate(); err != nil {
		return err
	}
	if err := onefs.RemoveAll(c.Dir()); err != nil {
		return err
	}
	if err := os.Mkdir(c.Dir(), 0o700); err != nil {
		return err
	}

	if err := fill(c.Dir()); err != nil {
		return err
	}
	if err := durable.SyncTree(c.dir); err != nil {
		return err
	}

	return c.save(record{Version: &v})
}

// survey writes an index of the tree in dir, with which a source sends only the blocks that the tree lacks.
func survey(ctx context.Context, dir string, w io.Writer) error {
	r, err := openRoot(dir)
	if err != nil {
		return err
	}
	defer r.close()

	x := newIndex(rand.Uint64())
	defer x.release()

	if _, err := scan(ctx, r, x); err != nil {
		return err
	}

	d := newDiffer(newEncoder(io.Discard), x)
	for _, e := range x.entries {
		if e.kind == unix.S_IFREG && e.link == "" {
			f, err := r.openEntry(e, new(unix.Stat_t))
			if err == nil {
				e.sums, err = d.diff(ctx, f.fd, e.size, nil)
				unix.Close(f.fd)
			}
			if err != nil {
				return fmt.Errorf("reading %q: %w", e.path, err)
			}
		}

		e.stat = stat{kind: e.kind, inode: anyInode}
		e.settled = false
	}

	return x.write(w)
}
