package refill

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"shoal.dev/shoal/internal/lib/datafile"
)

// Many databases write numbered files, and name the current ones in an index: Redis has appendonly.aof.1.incr.aof and
// appendonly.aof.manifest, and LevelDB has 000003.log and CURRENT. With the index of the user's copy, such a database
// would ignore what it has written, although no written file was replaced.

var numberInName = regexp.MustCompile(`\d+`)

// findDatabaseFolders returns the folders in which a seed of data has another generation of a database in use. There,
// the seed drops a numbered file that containers have changed, brings one with another number, and changes an index.
// It adds those of [filler.findDivergedFolders].
func (f *filler) findDatabaseFolders(next map[string]string) nameSet {
	if !f.isData || !f.last.WasUsed {
		return nil
	}

	type series struct{ folder, pattern string }
	dropped, brought, hasNewIndex := map[series]bool{}, map[series]bool{}, map[string]bool{}

	isChanged := func(name string) bool {
		present, _ := sumEntry(f.volume, name) // one that cannot be read counts as changed
		return f.isWritten(name, present)
	}

	folders := nameSet{}
	all := maps.Clone(next)
	maps.Copy(all, f.last.Sums)
	maps.Copy(all, f.last.Origins)
	for name := range all {
		sum, origin := next[name], f.findOrigin(name)
		s := series{path.Dir(name), numberInName.ReplaceAllString(path.Base(name), "#")}
		switch {
		case sum == origin && sum == f.last.Sums[name], sum == sumOfFolder, origin == sumOfFolder:
		case s.pattern == path.Base(name):
			hasNewIndex[s.folder] = hasNewIndex[s.folder] || (sum != "" && origin != "")
		case sum != "":
			brought[s] = true
		case origin != "":
			dropped[s] = dropped[s] || isChanged(name)
		}

		// A Redis that has started afresh uses the same numbers again, for another snapshot below this log.
		if origin != "" && strings.HasSuffix(name, ".incr.aof") && isChanged(name) {
			folders[s.folder] = true
		}
	}

	for s := range brought {
		if dropped[s] && hasNewIndex[s.folder] {
			folders[s.folder] = true
		}
	}

	maps.Copy(folders, f.findDivergedFolders(next))
	return folders
}

// findDivergedFolders returns the folders whose files may depend on each other, and which both the seed and containers
// have changed. No name gives away every database: Lucene, for one, reads the segments_N with the highest number, and
// deletes what that does not list. So an unknown file counts as part of one, unless its folder has the user's code.
func (f *filler) findDivergedFolders(next map[string]string) nameSet {
	changed, hasCode := map[string]bool{}, map[string]bool{}
	for name, sum := range next {
		switch {
		case sum == sumOfFolder, name == Subpath:
		case datafile.IsCode(name):
			for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
				hasCode[dir] = true
			}
		case !datafile.StandsAlone(name) && !hasSameContent(sum, f.findOrigin(name)):
			changed[path.Dir(name)] = true
		}
	}

	folders := nameSet{}
	for dir := range changed {
		if !hasCode[dir] && f.hasWritesBeyondSeed(dir, next) {
			folders[dir] = true
		}
	}
	return folders
}

// hasWritesBeyondSeed reports whether containers have created or changed a possible part of a database in a folder, and
// the seed does not have it as it is now.
func (f *filler) hasWritesBeyondSeed(dir string, next map[string]string) bool {
	folder, err := f.volume.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil { // it is new, or the update reports the error
		return false
	}
	defer folder.Close()

	entries, err := folder.ReadDir(-1)
	return err != nil || slices.ContainsFunc(entries, func(entry fs.DirEntry) bool {
		name := path.Join(dir, entry.Name())
		if !entry.Type().IsRegular() || datafile.StandsAlone(name) {
			return false
		}

		present, err := sumEntry(f.volume, name)
		return err != nil || (!hasSameContent(present, f.findOrigin(name)) && !hasSameContent(present, next[name]))
	})
}

// keepInDatabase leaves an entry of such a folder as it is, although the source now has sum.
func (f *filler) keepInDatabase(name, sum string) {
	present, _ := sumEntry(f.volume, name) // one that cannot be read counts as different
	origin := f.findOrigin(name)
	f.keep(name, present, sum)

	// The next fill must still find a file that both sides have dropped.
	if sum == "" && origin != "" {
		f.last.Origins[name] = origin
	}
}
