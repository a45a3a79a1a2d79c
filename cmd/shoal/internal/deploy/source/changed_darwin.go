package source

import (
	"fmt"
	"io/fs"
	"syscall"
)

// changeTime returns when a file's inode was last changed, in nanoseconds. Unlike ModTime, no program can set it.
func changeTime(info fs.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Ctimespec.Nano() }

// IdentifyFolder returns a value that no other folder of this machine has had, and that a rename keeps, or "".
func IdentifyFolder(dir string) string {
	var st syscall.Stat_t
	if syscall.Stat(dir, &st) != nil {
		return ""
	}
	return fmt.Sprint(st.Ino, st.Birthtimespec.Nano())
}
