package folder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"

	"shoal.dev/shoal/internal/lib/filelist"
	"shoal.dev/shoal/internal/lib/text"
)

// Source is an image with one version of a mounted path.
type Source struct {
	// Version is the image's reference, and Subpath where its files belong in the folder.
	Version, Subpath string
	// Mount makes the image readable at dir while use runs. top is the path of the files in it.
	Mount func(use func(dir, top string) error) error
}

// Options says for whom [Folder.Deliver] works.
type Options struct {
	// IsDeploy means that the task's revision can still go back, so that it is better to fail than to leave a file out.
	IsDeploy bool
	// IsOutdated means that a later revision has brought other files. Only a folder without any version gets these.
	IsOutdated bool
	// User is the container's user, or zero for root.
	User filelist.Owner
}

// ErrConflict marks the error of a delivery that has changed nothing, because it would have undone a container's work.
var ErrConflict = errors.New("the deploy would undo a container's work")

// Deliver brings a version into the folder, unless that has it. It returns the paths that it has left as they are. If
// it is interrupted, the next delivery of any version completes the folder.
func (f *Folder) Deliver(ctx context.Context, s Source, o Options) (left []string, err error) {
	if err := f.checkPath(s.Subpath); err != nil {
		return nil, err
	}

	isCurrent := func(r summary) bool {
		return r.Current[s.Subpath] == s.Version || (o.IsOutdated && len(r.Current) > 0)
	}
	r, err := f.readRecord(ctx, isCurrent)
	if err != nil || isCurrent(r.summary) {
		return nil, err
	}

	err = s.Mount(func(dir, top string) error {
		image, err := os.OpenRoot(dir)
		if err != nil {
			return err
		}
		defer image.Close()

		left, err = f.apply(ctx, r, s, o, origin{image, top, s.Subpath})
		return err
	})
	return left, err
}

func (f *Folder) apply(ctx context.Context, r *record, s Source, o Options, from origin) (left []string, _ error) {
	d, hasList, err := readDelivery(ctx, from)
	if err != nil {
		return nil, err
	}

	isFirst := len(r.Versions[s.Subpath]) == 0
	isRollback := !hasList || slices.Contains(r.Versions[s.Subpath], s.Version)
	if isRollback {
		d.Kept, d.Pulled = append(d.Kept, r.Ignored[s.Subpath]...), nil
	} else {
		r.Ignored[s.Subpath] = d.Ignored
	}

	// A folder that starts anew, as on a global service's new node, is not the one from which the clone has pulled.
	if isFirst && d.HasPredecessor && !f.hasContainersFiles(ctx, r, s.Subpath) {
		d.Pulled = nil
	}

	steps, err := f.plan(ctx, r, d.Compare(r.Base, s.Subpath), isRollback)
	if err != nil {
		return nil, err
	}

	isStrict := o.IsDeploy && !isRollback
	for i, step := range steps {
		name := step.To.Path
		switch {
		case step.Action == filelist.Conflict && isStrict:
			return nil, fmt.Errorf("%w: %s %s: see 'shoal files status'", ErrConflict, name, step.Reason)
		case step.Action == filelist.Write && !hasList && step.To.Content == filelist.Absent && !step.From.IsTracked:
			steps[i].Action = filelist.Conflict // the image does not tell whether its clone has only lacked the file
		case step.Action == filelist.Write && !f.hasContent(step.To, from):
			if isStrict || isFirst {
				return nil, fmt.Errorf("%w: this node has not got %s: send it with 'shoal files push'", ErrInvalid, name)
			}
			steps[i].Action, left = filelist.Conflict, append(left, name)
		case step.Action == filelist.Conflict:
			left = append(left, name)
		}
	}

	// The paths of other mounts that this version covers are no longer at theirs.
	kept := filelist.NewSet(d.Kept...)
	maps.DeleteFunc(r.Current, func(subpath, _ string) bool {
		relative, isWithin := filelist.Below(s.Subpath, subpath)
		return subpath == s.Subpath || (isWithin && !kept.Covers(relative))
	})

	if err := f.newWriter(from, cmp.Or(o.User, d.Owner)).run(ctx, r, steps); err != nil {
		return nil, err
	}

	for _, e := range d.Entries { // Git may have come to track an unchanged file
		if known, ok := r.Base[path.Join(s.Subpath, e.Path)]; ok && hasList && known.Content == e.Content {
			known.IsTracked, known.Size = e.IsTracked, e.Size
			r.Base[path.Join(s.Subpath, e.Path)] = known
		}
	}

	r.noteVersion(s.Subpath, s.Version)
	return left, f.writeRecord(r)
}

// hasContainersFiles reports whether the folder has, or may have, a file at or below subpath that no delivery has.
func (f *Folder) hasContainersFiles(ctx context.Context, r *record, subpath string) bool {
	err := walk(ctx, f.volume, f.locate(subpath), func(at string, info fs.FileInfo) error {
		name, _ := filelist.Below(f.locate("."), at)
		if info.IsDir() || f.isOwn(at) || r.Base[name].Content != filelist.Absent {
			return nil
		}
		return fs.SkipAll
	})
	return err != nil
}

func (r *record) noteVersion(subpath, version string) {
	earlier := slices.DeleteFunc(r.Versions[subpath], func(other string) bool { return other == version })
	r.Versions[subpath] = append(earlier[max(0, len(earlier)-maxVersions+1):], version)
	r.Current[subpath] = version
}

// readDelivery returns the list in an image. For one of version 0.7.0, it makes a list of the image's files.
func readDelivery(ctx context.Context, from origin) (d filelist.Delivery, hasList bool, err error) {
	file, err := openRegular(from.root, filelist.DeliveryName, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		d.Entries, err = listTree(ctx, from.root, from.top, true)
		for i := range d.Entries {
			d.Entries[i].IsTracked, d.Entries[i].Time = true, 0
		}
		return d, false, err
	}
	if err != nil {
		return d, false, err
	}
	defer file.Close()

	if err := filelist.Decode(file, &d); err != nil {
		return d, true, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if err := d.Check(); err != nil {
		return d, true, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return d, true, nil
}

func (f *Folder) plan(
	ctx context.Context, r *record, changes []filelist.Change, isRollback bool,
) ([]filelist.Step, error) {
	prober, present := f.newProber(r.Base), make([]filelist.Present, len(changes))
	for i, c := range changes {
		err := f.checkPath(c.To.Path)
		if err == nil {
			present[i], err = prober.probe(ctx, c.To.Path)
		}
		if err != nil {
			return nil, err
		}
	}
	return filelist.Plan(changes, present, isRollback), nil
}

// Push gives the folder these entries, whatever containers have done. An absent one is deleted. The content of files
// must have been uploaded. What they replace is set aside. The base stays as it is, so that no rollback and no clone
// with an earlier version undoes a push.
func (f *Folder) Push(ctx context.Context, d filelist.Delivery) error {
	r, err := f.readRecord(ctx, nil)
	if err != nil {
		return err
	}

	var changes []filelist.Change
	isClients := map[string]bool{}
	for _, e := range d.Equal {
		isClients[e.Path] = true
	}
	for _, e := range d.Entries {
		changes, isClients[e.Path] = append(changes, filelist.Change{From: r.Base[e.Path], To: e}), true
	}

	steps, err := f.plan(ctx, r, changes, false)
	if err != nil {
		return err
	}

	var open []string
	for i, step := range steps {
		// A database and its journal that come together must not set each other aside.
		steps[i].Present.Companions = slices.DeleteFunc(step.Present.Companions, func(name string) bool {
			return isClients[name]
		})

		switch {
		case step.Present.Content == step.To.Content:
			steps[i].Action = filelist.Note
		case step.Present.IsOpen:
			open = append(open, step.To.Path)
		case !f.hasContent(step.To, origin{}):
			return fmt.Errorf("%w: this node has not got %s: repeat the command", ErrInvalid, step.To.Path)
		default:
			steps[i].Action = filelist.Write
		}
	}
	if len(open) > 0 {
		return fmt.Errorf("%w: a container has %s open for writing: stop its service first",
			ErrInUse, text.ListSome(open, 3))
	}

	w := f.newWriter(origin{}, d.Owner)
	w.setsAllAside = true
	for _, s := range steps {
		if err := w.step(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", s.To.Path, err)
		}
	}

	for _, e := range slices.Concat(d.Equal, d.Entries) {
		known := r.Base[e.Path]
		known.Pushed = []filelist.Content{e.Content}
		r.set(e.Path, known)
	}
	return f.writeRecord(r)
}

// ErrInUse marks the error of a push that would replace a file beneath the process that writes it.
var ErrInUse = errors.New("nothing was changed")

// Prepare creates a folder that a container is to mount, as Docker does for a bind mount, and gives it to the
// container's user.
func (f *Folder) Prepare(ctx context.Context, subpath string, user filelist.Owner) error {
	if err := f.checkPath(subpath); err != nil {
		return err
	}

	at := f.locate(subpath)
	if _, err := f.volume.Lstat(at); errors.Is(err, fs.ErrNotExist) {
		if err := f.volume.MkdirAll(at, 0o755); err != nil {
			return err
		}
	}
	if user.UID == 0 {
		return nil
	}
	return f.handOver(ctx, at, user)
}

// handOver gives a user what belongs to root at and below top, unless top has another owner already.
func (f *Folder) handOver(ctx context.Context, top string, user filelist.Owner) error {
	info, err := f.volume.Lstat(top)
	if err != nil || ownerOf(info).UID != 0 {
		return err
	}

	// In a volume that only containers fill, they have chosen the owners below the top. Otherwise the top comes last, so
	// that a crash leaves it to be done again.
	if _, err := f.volume.Lstat(f.own(recordName)); err == nil || !f.isBare {
		err := walk(ctx, f.volume, top, func(at string, info fs.FileInfo) error {
			if at == top || f.isOwn(at) || ownerOf(info) != (filelist.Owner{}) {
				return nil
			}
			return f.volume.Lchown(at, user.UID, user.GID)
		})
		if err != nil {
			return err
		}
	}
	return f.volume.Lchown(top, user.UID, user.GID)
}

// HandOverCopy gives a user root's entries in the mounted image at dir/top. Of a read-only mount it gives only those
// that nobody else can read or run, because each change of an owner copies a file out of its image.
func HandOverCopy(ctx context.Context, dir, top string, user filelist.Owner, isWritable bool) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	return walk(ctx, root, top, func(at string, info fs.FileInfo) error {
		const readAndRun = 0o5
		isPrivate := (info.Mode().Perm()>>6)&^info.Mode()&readAndRun != 0
		if (!isPrivate && !isWritable) || ownerOf(info) != (filelist.Owner{}) {
			return nil
		}
		return root.Lchown(at, user.UID, user.GID)
	})
}
