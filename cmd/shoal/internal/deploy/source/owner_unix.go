//go:build unix

package source

import (
	"io/fs"
	"syscall"
)

// OwnerOf returns the IDs of a file's user and group.
func OwnerOf(info fs.FileInfo) (uid, gid int) {
	stat := info.Sys().(*syscall.Stat_t)
	return int(stat.Uid), int(stat.Gid)
}
