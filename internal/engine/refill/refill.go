// Package refill brings the changes of a folder into a volume to which containers write too. The volume has:
//
//	files        what containers mount: a folder, or one file
//	filled.json  the folder as it was last brought in
//	replaced/    what containers had written where the folder has changed since, by time
//
// Only what differs from filled.json is touched, as if the user had edited a bound folder. Databases are brought in
// once. Containers may run meanwhile: each file is replaced at once, and no link leads a write out of the volume.
package refill

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/internal/lib/datafile"
	"shoal.dev/shoal/internal/lib/durable"
)

// Subpath is the part of the volume that containers mount.
const Subpath = "files"

const (
	recordName = "filled.json"
	stagedName = "staged"
	// maxRecordSize is in bytes.
	maxRecordSize = 64 << 20

	// These stand in place of an entry's hash.
	sumOfFolder = "folder"
	sumUnknown  = "unknown"
)

// record is the content of filled.json.
type record struct {
	Version string            // "" during a fill
	Sums    map[string]string // by path in the volume
	// Access has the entries whose mode or owner is not the default.
	Access map[string]access `json:",omitempty"`
	// WasUsed is set once a fill has ended, so that containers may have written.
	WasUsed bool
}

type filler struct {
	volume   *os.Root
	source   *os.Root // the source's parent
	top      string   // its name there
	last     record
	access   map[string]access // of the source's files and folders, by path in the volume
	uid, gid int
	aside    string // the folder for this fill's replaced files
	replaced []string
}

// Apply brings the changes of source into the volume at dir, unless that has this version. It returns where in the
// volume it has put the containers' own files that were in the way. Calls for one volume must not overlap.
func Apply(ctx context.Context, dir, source, version string) (replaced []string, err error) {
	f := &filler{top: filepath.Base(source), aside: "replaced/" + time.Now().UTC().Format("20060102T150405.000000")}
	f.volume, err = os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer f.volume.Close()

	if err := f.readRecord(); err != nil || f.last.Version == version {
		return nil, err
	}

	f.source, err = os.OpenRoot(filepath.Dir(source))
	if err != nil {
		return nil, err
	}
	defer f.source.Close()

	next := map[string]string{}
	f.access = map[string]access{}
	err = walk(ctx, f.source, f.top, func(name string, info fs.FileInfo) (err error) {
		inVolume := Subpath + strings.TrimPrefix(name, f.top)
		if info.Mode().Type() != fs.ModeSymlink {
			f.access[inVolume] = accessOf(info)
		}

		next[inVolume], err = sumEntry(f.source, name)
		return err
	})
	if err != nil {
		return nil, err
	}

	if err := f.applyChanges(ctx, next); err != nil {
		return f.replaced, err
	}
	if err := f.applyAccessChanges(ctx); err != nil {
		return f.replaced, err
	}

	return f.replaced, f.writeRecord(record{
		Version: version,
		Sums:    next,
		Access:  f.listUnusualAccess(),
		WasUsed: true,
	})
}

// readRecord reads the last fill and the owner. Without a readable record, every file counts as changed.
func (f *filler) readRecord() error {
	top, err := f.volume.Lstat(Subpath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	f.uid, f.gid = ownerOf(top)

	file, err := openRegular(f.volume, recordName)
	if err == nil {
		defer file.Close()
		err = json.NewDecoder(io.LimitReader(file, maxRecordSize)).Decode(&f.last)
	}
	if err != nil {
		f.last = record{WasUsed: true}
	}
	return nil
}

// writeRecord replaces the record, once all that was written before is on the disk.
func (f *filler) writeRecord(r record) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := f.stage(bytes.NewReader(data), access{Mode: 0o600}); err != nil {
		return err
	}
	if err := durable.SyncTree(f.volume.Name()); err != nil {
		return err
	}
	return durable.Rename(filepath.Join(f.volume.Name(), stagedName), filepath.Join(f.volume.Name(), recordName))
}

func (f *filler) applyChanges(ctx context.Context, next map[string]string) error {
	during := maps.Clone(next)
	maps.Copy(during, f.last.Sums)

	var gone, changed []string
	for _, name := range slices.Sorted(maps.Keys(during)) {
		switch {
		case next[name] == f.last.Sums[name], f.last.WasUsed && f.isDatabase(name):
		case next[name] == "":
			gone, during[name] = append(gone, name), sumUnknown
		default:
			changed, during[name] = append(changed, name), sumUnknown
		}
	}

	// After a crash, a fill of any version must look at these again.
	if err := f.writeRecord(record{Sums: during, Access: f.last.Access, WasUsed: f.last.WasUsed}); err != nil {
		return err
	}

	slices.Reverse(gone) // a folder after its content
	for _, name := range slices.Concat(gone, changed) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := f.update(name, next[name]); err != nil {
			return err
		}
	}
	return nil
}

// isDatabase reports whether a path is part of a database that the volume has.
func (f *filler) isDatabase(name string) bool {
	exists := func(name string) bool {
		info, err := f.volume.Lstat(name)
		return err == nil && !info.IsDir()
	}

	extension, _, _ := strings.Cut(path.Ext(name), "-") // a journal goes with its database
	if datafile.Matches(name) && exists(strings.TrimSuffix(name, path.Ext(name))+extension) {
		return true
	}

	for dir := path.Dir(name); strings.HasPrefix(dir, Subpath); dir = path.Dir(dir) {
		if slices.ContainsFunc(datafile.Markers, func(marker string) bool { return exists(path.Join(dir, marker)) }) {
			return true
		}
	}
	return name == Subpath && exists(name) // one file is kept in a volume only for being data
}

// update makes one entry as the source has it. An empty sum removes it.
func (f *filler) update(name, sum string) error {
	if sum != "" {
		if err := f.makeFolder(path.Dir(name)); err != nil {
			return err
		}
	}

	present, err := sumEntry(f.volume, name)
	switch {
	case sum == "" && err != nil: // a container has put something else in its folder's place
		return nil
	case err != nil, present == sum:
		return err
	case sum == "" && present == sumOfFolder:
		_ = f.volume.Remove(name) // it stays if containers have files in it
		return nil
	case present == "":
	case present != f.last.Sums[name] || present == sumOfFolder:
		err = f.setAside(name)
	case sum == "" || sum == sumOfFolder:
		err = f.volume.Remove(name)
	}

	switch {
	case err != nil, sum == "":
		return err
	case sum == sumOfFolder:
		return f.makeFolder(name)
	}
	return f.copyEntry(name)
}

func (f *filler) setAside(name string) error {
	to := path.Join(f.aside, name)
	if err := f.volume.MkdirAll(path.Dir(to), 0o700); err != nil {
		return err
	}
	if _, err := f.volume.Lstat(to); err == nil { // a folder whose content has gone ahead
		to += "~"
	}

	f.replaced = append(f.replaced, to)
	return f.volume.Rename(name, to)
}

// makeFolder makes a folder with its parents, which containers may have removed or replaced.
func (f *filler) makeFolder(name string) error {
	if info, err := f.volume.Stat(name); err == nil && info.IsDir() || name == "." {
		return err
	}
	if err := f.makeFolder(path.Dir(name)); err != nil {
		return err
	}

	if _, err := f.volume.Lstat(name); err == nil {
		if err := f.setAside(name); err != nil {
			return err
		}
	}

	if err := f.volume.Mkdir(name, 0o755); err != nil {
		return err
	}

	dir, err := f.volume.OpenFile(name, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()

	return f.setAccess(dir, f.access[name])
}

// copyEntry copies a file or a link of the source.
func (f *filler) copyEntry(name string) (err error) {
	from := f.top + strings.TrimPrefix(name, Subpath)
	if target, linkErr := f.source.Readlink(from); linkErr == nil {
		_ = f.volume.Remove(stagedName) // left by a crash
		err = f.volume.Symlink(target, stagedName)
	} else {
		err = f.stageFile(from)
	}
	if err != nil {
		return err
	}
	return f.volume.Rename(stagedName, name)
}

func (f *filler) stageFile(from string) error {
	file, err := openRegular(f.source, from)
	if err != nil {
		return err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return err
	}
	return f.stage(file, accessOf(info))
}

// stage writes the file that is to be renamed into its place.
func (f *filler) stage(content io.Reader, a access) error {
	_ = f.volume.Remove(stagedName) // left by a crash
	file, err := f.volume.OpenFile(stagedName, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	_, err = io.Copy(file, content)
	if err == nil {
		err = f.setAccess(file, a)
	}
	return errors.Join(err, file.Close())
}

// sumEntry returns a text that changes with an entry's kind and content, or "" if there is none.
func sumEntry(root *os.Root, name string) (string, error) {
	info, err := root.Lstat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", nil
	case err != nil:
		return "", err
	case info.IsDir():
		return sumOfFolder, nil
	case info.Mode().Type() == fs.ModeSymlink:
		target, err := root.Readlink(name)
		return "link " + target, err
	case !info.Mode().IsRegular():
		return "special", nil
	}

	file, err := openRegular(root, name)
	if err != nil {
		return "", err
	}
	defer file.Close()

	const maxHashed = 1 << 30 // more than a source may have; a container can make a sparse file of any size
	hash := sha256.New()
	_, err = io.Copy(hash, io.LimitReader(file, maxHashed))
	return fmt.Sprintf("%o %.16x", info.Mode()&0o100, hash.Sum(nil)), err
}
