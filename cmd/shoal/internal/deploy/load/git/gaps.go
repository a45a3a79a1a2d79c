package git

import (
	"path/filepath"
)

// Gaps holds what a checkout lacks, by its path from the top, with the cause: the files that are in Git LFS, and the
// submodules that were not fetched.
type Gaps map[string]error

// Check returns the cause of the first gap that one of the paths is or lies in, also through a link. top is the
// checkout's folder.
func (g Gaps) Check(top string, paths []string) error {
	if len(g) == 0 {
		return nil
	}

	for _, path := range paths {
		name, _ := filepath.Rel(top, resolveExisting(path)) // both are absolute
		if err := g[filepath.ToSlash(name)]; err != nil {
			return err
		}
	}
	return nil
}

// resolveExisting returns the absolute path, without links, of as much of path as exists. A missing submodule is an
// empty folder, so every path in it ends there.
func resolveExisting(path string) string {
	path, _ = filepath.Abs(path) // a deploy has a working directory
	for {
		resolved, err := filepath.EvalSymlinks(path)
		if err == nil || path == filepath.Dir(path) {
			return resolved
		}
		path = filepath.Dir(path)
	}
}
