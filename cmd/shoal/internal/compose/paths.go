package compose

import (
	"path/filepath"
	"regexp"
)

// rootedPath matches the paths that begin at a root or a home folder, of the client's system or the nodes'.
var rootedPath = regexp.MustCompile(`^([/~]|\\\\|[A-Za-z]:[/\\])`)

// isRelative reports whether a path in a Compose file depends on the file's folder.
func isRelative(path string) bool {
	return path != "" && !filepath.IsAbs(path) && !rootedPath.MatchString(path)
}

// projectDirOf returns the folder from which the relative paths of the file at a position start.
func (a *adapter) projectDirOf(Position) string { return a.dir }
