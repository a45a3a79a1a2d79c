//go:build !unix

package source

import "io/fs"

// OwnerOf returns root's IDs, since this system has no numeric owners.
func OwnerOf(fs.FileInfo) (uid, gid int) { return 0, 0 }
