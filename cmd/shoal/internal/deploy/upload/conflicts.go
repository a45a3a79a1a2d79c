package upload

import (
	"cmp"
	"path"
	"slices"

	"shoal.dev/shoal/internal/lib/filelist"
)

// The files of a database fit only each other. So a deploy must not mix this computer's history of a data folder with
// the server's, and neither must the commands that its refusal advises.

// relate returns the relative path of an entry in the node's folder.
func (f *Folder) relate(e filelist.Entry) string {
	relative, _ := filelist.Below(f.Subpath, e.Path)
	return relative
}

// findDataFolder returns the folder that an untracked file belongs with, relative to the Compose file: the highest one
// in which Git tracks nothing, or else the file's own. It returns "" for other changes, and never the project's folder.
func (f *Folder) findDataFolder(c filelist.Change) (found string) {
	from, to := c.From.Content, c.To.Content
	if from == to || cmp.Or(to, from) == filelist.Folder || c.From.IsTracked || c.To.IsTracked {
		return ""
	}

	for dir := f.relate(c.To); dir != "."; {
		dir = path.Dir(dir)
		_, holdsProject := filelist.Below(path.Join(f.at, dir), f.files.project)
		if holdsProject || (found != "" && f.files.isTracked(dir)) {
			break
		}
		found = path.Join(f.Path, dir)
	}
	return found
}

// compare returns the changes to judge. An ignored file is missing in a new clone, and with --skip-untracked, so it is
// added to Kept instead. But if other ignored files of its data folder have changed here, a local program has deleted
// it, as Redis does with its old log. It is then among the changes too, and missing has its path.
func (d *delivery) compare(
	f *Folder, base filelist.Base, rules *ignoreRules,
) (changes []filelist.Change, missing map[string]bool) {
	all, hasChanged := d.Compare(base, f.Subpath), map[string]bool{}
	for _, c := range all {
		dir := f.findDataFolder(c)
		if dir != "" && !hasChanged[dir] && c.To.Content != filelist.Absent && !c.IsPulled {
			hasChanged[dir] = rules.findIgnoredPart(f.relate(c.To), false) != ""
		}
	}

	missing = map[string]bool{}
	changes = slices.DeleteFunc(all, func(c filelist.Change) bool {
		if c.To.Content != filelist.Absent {
			return false
		}

		relative := f.relate(c.To)
		leftOut := f.files.findLeftOut(relative)
		kept := cmp.Or(leftOut, rules.findIgnoredPart(relative, c.From.Content == filelist.Folder))
		if kept == "" {
			return false
		}
		if leftOut == "" && hasContentAt(f.files.localPath(kept)) { // the node must still get the other files there
			kept = relative
		}

		if len(d.Kept) == 0 || d.Kept[len(d.Kept)-1] != kept {
			d.Kept = append(d.Kept, kept)
		}
		missing[c.To.Path] = leftOut == "" && hasChanged[f.findDataFolder(c)]
		return !missing[c.To.Path]
	})
	return changes, missing
}

// listConflicts returns those among the steps. A missing file stops a deploy only if a container has a part in it.
func (f *Folder) listConflicts(steps []filelist.Step, missing map[string]bool) (conflicts []Conflict) {
	changed := map[string]int{} // by data folder
	for _, s := range steps {
		if s.Action != filelist.Note {
			changed[f.findDataFolder(s.Change)]++
		}
	}

	for _, s := range steps {
		isInUse := s.Present.IsOpen || s.From.IsWritten(s.Present.Content)
		if s.Action != filelist.Conflict || (missing[s.To.Path] && !isInUse) {
			continue
		}

		name := path.Join(f.Path, f.relate(s.To))
		c := Conflict{name, s.Reason, f.Path, name}
		if dir := f.findDataFolder(s.Change); dir != "" && changed[dir] > 1 && s.Reason != filelist.GoneHere {
			c.Unit = dir
		}
		conflicts = append(conflicts, c)
	}
	return conflicts
}
