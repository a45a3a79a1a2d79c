package source

import (
	"io/fs"
	"syscall"
)

// changeTime returns when a file's inode was last changed, in nanoseconds. Unlike ModTime, no program can set it.
func changeTime(info fs.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Ctim.Nano() }
