package refill

import (
	"encoding/json"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/lib/datafile"
)

// Content does not tell whose a file is: users copy production's files into their folder, and import data from it. So
// the record notes how a file has come into the volume.

// maxEarlierOrigins limits the versions to which one file belongs besides its origin.
const maxEarlierOrigins = 20

// ReadNote returns the note at the top of a seed's image, or nil if there is none that can be read.
func ReadNote(imageDir string) *datafile.SeedNote {
	root, err := os.OpenRoot(imageDir)
	if err != nil {
		return nil
	}
	defer root.Close()

	file, err := openRegular(root, datafile.SeedNoteName)
	if err != nil {
		return nil
	}
	defer file.Close()

	var note datafile.SeedNote
	if json.NewDecoder(io.LimitReader(file, maxRecordSize)).Decode(&note) != nil {
		return nil
	}
	return &note
}

// IsSeeded reports whether the volume at dir has had a fill.
func IsSeeded(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, recordName))
	return err == nil
}

// nameSet holds paths in the volume, each of which stands for all below it too.
type nameSet map[string]bool

func newNameSet(namesInSeed []string) nameSet {
	set := nameSet{}
	for _, name := range namesInSeed {
		set[path.Join(Subpath, name)] = true
	}
	return set
}

func (s nameSet) covers(name string) bool {
	for ; strings.HasPrefix(name, Subpath); name = path.Dir(name) {
		if s[name] {
			return true
		}
	}
	return false
}

// isWritten reports whether containers have made an entry what it is, which has the sum present.
func (f *filler) isWritten(name, present string) bool {
	return len(f.last.EarlierOrigins[name]) > 0 || !hasSameContent(present, f.findOrigin(name))
}

// noteCopiedFile keeps a file the containers' if the source's next version is a copy of what they have written. It
// would otherwise count as the source's, and a rollback would overwrite or delete it.
func (f *filler) noteCopiedFile(name, sum string) {
	origin := f.findOrigin(name)
	if sum == "" || sum == sumOfFolder || hasSameContent(sum, origin) {
		return
	}

	present, _ := sumEntry(f.volume, name) // the update reports the error
	if earlier := f.last.EarlierOrigins[name]; hasSameContent(present, sum) && !slices.Contains(earlier, origin) {
		f.last.EarlierOrigins[name] = slices.Concat(earlier[max(0, len(earlier)-maxEarlierOrigins+1):], []string{origin})
	}
}

// noteImports marks the entries of a seed of data, and takes the mark from those that Git has come to track.
func (f *filler) noteImports(next map[string]string, note *datafile.SeedNote) {
	exists := func(name string) bool {
		_, err := f.volume.Lstat(name)
		return err == nil
	}
	maps.DeleteFunc(f.last.Imported, func(name, _ string) bool { return next[name] == "" && !exists(name) })
	if note == nil {
		return
	}

	f.isData = note.IsData
	f.unvouched = newNameSet(note.Ignored)
	f.unvouched[Subpath] = f.unvouched[Subpath] || note.IsData
	f.spareIgnoredFiles(next, note)

	untracked := newNameSet(note.Untracked)
	for name := range next {
		_, isMarked := f.last.Imported[name]
		switch {
		case !note.IsData && !untracked.covers(name):
			delete(f.last.Imported, name)
		case !note.IsData, isMarked:
		case exists(name):
			f.last.Imported[name] = ""
		default:
			f.last.Imported[name] = f.last.Version
		}
	}
}

// mayBeData reports whether an entry's absence from this version does not show that the user has deleted it. The
// rollback of an import does remove what that has added, which may be the broken file of a project without Git.
func (f *filler) mayBeData(name string) bool {
	if before, isImported := f.last.Imported[name]; isImported {
		return before != f.version
	}
	return f.unvouched.covers(name)
}
