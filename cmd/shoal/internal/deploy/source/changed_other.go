//go:build !linux && !darwin

package source

import "io/fs"

// changeTime returns 0, since this system's listings have no time that programs cannot set.
func changeTime(fs.FileInfo) int64 { return 0 }

// IdentifyFolder returns "", so that a renamed folder is known only by its content.
func IdentifyFolder(string) string { return "" }
