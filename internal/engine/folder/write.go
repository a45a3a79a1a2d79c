package folder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/filelist"
)

// origin is a mounted image, whose files at top belong at subpath in the folder. The zero value has no files.
type origin struct {
	root         *os.Root
	top, subpath string
}

func (o origin) open(name string) (*os.File, error) {
	relative, isWithin := filelist.Below(o.subpath, name)
	if o.root == nil || !isWithin {
		return nil, fs.ErrNotExist
	}
	return openRegular(o.root, path.Join(o.top, relative), os.O_RDONLY)
}

// hasContent reports whether the node has what it needs to write an entry.
func (f *Folder) hasContent(e filelist.Entry, from origin) bool {
	if !e.Content.IsFile() || f.findStored(e) != "" {
		return true
	}

	file, err := from.open(e.Path)
	return err == nil && file.Close() == nil
}

func (f *Folder) isMounted(name string) bool { return slices.Contains(f.Mounted, f.locate(name)) }

func ownerOf(info fs.FileInfo) filelist.Owner {
	stat := info.Sys().(*syscall.Stat_t)
	return filelist.Owner{UID: int(stat.Uid), GID: int(stat.Gid)}
}

// writer makes the steps of one delivery, push or import.
type writer struct {
	*Folder
	from origin
	// owner gets the new entries that name none.
	owner filelist.Owner
	// setsAllAside keeps all that is replaced for good. Otherwise the steps replace only what an image or Git has too.
	setsAllAside bool

	began time.Time
	// isFolder has the paths that are known to be folders.
	isFolder map[string]bool
}

// newWriter returns a writer. firstOwner counts only if the folder does not exist yet.
func (f *Folder) newWriter(from origin, firstOwner filelist.Owner) *writer {
	w := &writer{
		Folder:   f,
		from:     from,
		owner:    firstOwner,
		began:    time.Now(),
		isFolder: map[string]bool{},
	}
	if info, err := f.volume.Lstat(f.locate(".")); err == nil {
		w.owner = ownerOf(info)
	}
	return w
}

// run makes the steps, and notes them in r. The caller must then write the record.
func (w *writer) run(ctx context.Context, r *record, steps []filelist.Step) error {
	// After a crash, the next reader of the record must not take these files for a container's.
	r.Pending = filelist.Base{}
	for _, s := range steps {
		if s.Action == filelist.Write {
			r.Pending[s.To.Path] = s.Outcome()
		}
	}
	if len(r.Pending) > 0 {
		if err := w.writeRecord(r); err != nil {
			return err
		}
	}

	for _, s := range steps {
		if err := w.step(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", s.To.Path, err)
		}
		if s.Action != filelist.Conflict {
			r.set(s.To.Path, s.Outcome())
		}
	}

	r.Pending = nil
	w.pruneStored(w.began)
	return nil
}

func (w *writer) step(ctx context.Context, s filelist.Step) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case s.Action == filelist.Write:
		return w.write(s)
	case s.ChangesAccess(): // elsewhere, the modes and owners that containers have set stay
		return w.setAccess(w.locate(s.To.Path), s.To, w.chooseOwner(s))
	}
	return nil
}

// chooseOwner returns the owner of a step's entry. One that a container has given to another user stays that user's.
func (w *writer) chooseOwner(s filelist.Step) filelist.Owner {
	switch {
	case s.To.UID != 0 || s.To.GID != 0:
		return filelist.Owner{UID: s.To.UID, GID: s.To.GID}
	case s.Present.Content != filelist.Absent && s.From.UID == 0 && s.From.GID == 0:
		return filelist.Owner{UID: s.Present.UID, GID: s.Present.GID}
	}
	return w.owner
}

func (w *writer) write(s filelist.Step) error {
	name, at := s.To.Path, w.locate(s.To.Path)
	if s.To.Content == filelist.Absent && s.Present.Content == filelist.Folder {
		_ = w.volume.Remove(at) // it stays if containers have files in it
		return nil
	}
	if s.To.Content == filelist.Absent && s.From.Content == filelist.Folder {
		return nil // a container has put something else in its place
	}

	if s.To.Content != filelist.Absent && name != "." {
		if err := w.makeFolder(path.Dir(name)); err != nil {
			return err
		}
	}
	if s.Present.Content != filelist.Folder { // only a push comes here with companions
		for _, companion := range s.Present.Companions {
			if err := w.setAside(companion); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}

	if s.Present.Content.IsFile() && s.To.Content.IsFile() && w.isMounted(name) {
		return w.overwrite(s)
	}
	if err := w.keepPresent(s); err != nil {
		return err
	}

	switch s.To.Content {
	case filelist.Absent:
		return ignoreMissing(w.volume.Remove(at))
	case filelist.Folder:
		_ = w.volume.Remove(at) // a file or a link, which keepPresent has kept
		return w.createFolder(s.To, w.chooseOwner(s))
	}
	return w.replace(s)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// keepPresent keeps what a step replaces. A file stays at its path too, so that a reader never misses it.
func (w *writer) keepPresent(s filelist.Step) error {
	at := w.locate(s.To.Path)
	switch {
	case s.Present.Content == filelist.Absent:
		return nil
	case s.Present.Content == filelist.Folder && w.volume.Remove(at) == nil:
		return nil
	case !s.Present.Content.IsFile() && (w.setsAllAside || s.Present.Content != s.From.Content):
		return w.setAside(s.To.Path)
	case s.Present.Content == filelist.Folder: // containers have files deeper in it
		return w.setAside(s.To.Path)
	case !s.Present.Content.IsFile(): // a list has all of a link
		return nil
	}

	keptAt, err := w.preparePlaceFor(s)
	if err != nil {
		return err
	}
	if err := w.volume.Link(at, keptAt); err != nil {
		return ignoreMissing(err)
	}

	// A rollback may remove the only copy of imported data, and the trash expires.
	if s.To.Content == filelist.Absent && !s.From.IsTracked && !w.setsAllAside {
		return w.setAside(s.To.Path)
	}
	return nil
}

// preparePlaceFor returns a free path in the volume for keeping the file that a step replaces.
func (w *writer) preparePlaceFor(s filelist.Step) (string, error) {
	keptAt := w.own(trashName, filelist.Entry{Path: s.To.Path, Content: s.Present.Content}.Key())
	if w.setsAllAside {
		keptAt = w.locateAside(s.To.Path)
	}

	_ = w.volume.Remove(keptAt) // the same content, from an earlier delivery
	return keptAt, w.volume.MkdirAll(path.Dir(keptAt), 0o700)
}

func (w *writer) locateAside(name string) string {
	return w.own(asideName, w.began.UTC().Format("20060102T150405.000000"), Subpath, name)
}

func (w *writer) setAside(name string) error {
	if err := w.volume.MkdirAll(path.Dir(w.locateAside(name)), 0o700); err != nil {
		return err
	}

	clear(w.isFolder)
	return w.volume.Rename(w.locate(name), w.locateAside(name))
}

// makeFolder makes a folder with its parents, which containers may have removed. A push may find a file there.
func (w *writer) makeFolder(name string) error {
	if w.isFolder[name] {
		return nil
	}
	if name != "." {
		if err := w.makeFolder(path.Dir(name)); err != nil {
			return err
		}
	}

	info, err := w.volume.Lstat(w.locate(name))
	if err == nil && info.IsDir() {
		w.isFolder[name] = true
		return nil
	}
	if err == nil {
		if err := w.setAside(name); err != nil {
			return err
		}
	}
	return w.createFolder(filelist.Entry{Path: name, Content: filelist.Folder, Mode: 0o755}, w.owner)
}

func (w *writer) createFolder(e filelist.Entry, owner filelist.Owner) error {
	if err := w.volume.Mkdir(w.locate(e.Path), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if e.Path == "." {
		w.owner = owner
	}
	return w.setAccess(w.locate(e.Path), e, owner)
}

// replace puts a file or a link in its place at once.
func (w *writer) replace(s filelist.Step) (err error) {
	staged := w.own(stagedName)
	target, isLink := s.To.Content.Target()
	switch stored := w.findStored(s.To); {
	case isLink:
		_ = w.volume.Remove(staged) // left by a crash
		err = w.volume.Symlink(target, staged)
	case stored != "":
		staged = stored
	default:
		err = w.stage(func(file io.Writer) error { return w.copyContent(file, s.To) })
	}
	if err != nil {
		return err
	}

	if err := w.setAccess(staged, s.To, w.chooseOwner(s)); err != nil {
		return err
	}

	// A file that replaces another gets the present time, so that caches notice the change.
	modified := w.began
	if s.To.Time != 0 && s.Present.Content == filelist.Absent {
		modified = time.Unix(s.To.Time, 0)
	}
	if !isLink {
		if err := w.volume.Chtimes(staged, time.Time{}, modified); err != nil {
			return err
		}
	}
	return w.volume.Rename(staged, w.locate(s.To.Path))
}

// overwrite gives a file other content, once the present one is safe.
func (w *writer) overwrite(s filelist.Step) error {
	file, err := openRegular(w.volume, w.locate(s.To.Path), os.O_RDWR)
	if err != nil {
		return err
	}
	defer file.Close()

	keptAt, err := w.preparePlaceFor(s)
	if err != nil {
		return err
	}

	err = w.stage(func(kept io.Writer) error {
		_, err := io.Copy(kept, file)
		return err
	})
	if err != nil {
		return err
	}
	owner := filelist.Owner{UID: s.Present.UID, GID: s.Present.GID}
	if err := w.setAccess(w.own(stagedName), s.Present.Entry, owner); err != nil {
		return err
	}
	if err := w.volume.Rename(w.own(stagedName), keptAt); err != nil {
		return err
	}
	if err := unix.Syncfs(int(file.Fd())); err != nil {
		return err
	}

	if err := w.copyContent(io.NewOffsetWriter(file, 0), s.To); err != nil {
		return err
	}
	if err := file.Truncate(s.To.Size); err != nil {
		return err
	}

	_ = w.volume.Remove(w.own(incomingName, s.To.Key())) // or else it expires
	return w.setAccess(w.locate(s.To.Path), s.To, w.chooseOwner(s))
}

func (w *writer) copyContent(to io.Writer, e filelist.Entry) (err error) {
	var file *os.File
	if stored := w.findStored(e); stored != "" {
		file, err = openRegular(w.volume, stored, os.O_RDONLY)
	} else {
		file, err = w.from.open(e.Path)
	}
	if err != nil {
		return err
	}
	defer file.Close()

	_, err = io.Copy(to, file)
	return err
}

// setAccess gives a path in the volume an owner and an entry's mode, unless a container has put another kind there.
func (w *writer) setAccess(at string, e filelist.Entry, owner filelist.Owner) error {
	info, err := w.volume.Lstat(at)
	if err != nil {
		return ignoreMissing(err)
	}

	if ownerOf(info) != owner {
		if err := w.volume.Lchown(at, owner.UID, owner.GID); err != nil {
			return err
		}
	}

	isSameKind := (info.IsDir() && e.Content == filelist.Folder) || (info.Mode().IsRegular() && e.Content.IsFile())
	if !isSameKind {
		return nil
	}
	return w.volume.Chmod(at, e.Mode.Perm())
}
