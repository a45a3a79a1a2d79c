// Package datafile knows the usual names of the files in which programs keep their data.
package datafile

import (
	"path"
	"slices"
	"strings"
)

// Markers lists the files by which a folder is a database as a whole.
var Markers = []string{"PG_VERSION", "ibdata1", "WiredTiger"}

var extensions = []string{".db", ".sqlite", ".sqlite3", ".rdb", ".aof"}

// Matches reports whether a path with slashes has such a name.
func Matches(file string) bool {
	name := path.Base(file)
	extension, _, _ := strings.Cut(path.Ext(name), "-") // as in SQLite's app.db-wal
	return slices.Contains(Markers, name) || name == "acme.json" ||
		slices.Contains(extensions, extension) && name != "Thumbs.db"
}
