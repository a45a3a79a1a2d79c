package engine

import (
	"fmt"
	"io/fs"
)

// File is a file injected into a container, such as a secret.
type File struct {
	Target   string // absolute path in the container
	UID, GID int
	Mode     fs.FileMode // permissions only
	Data     []byte
}

// String describes the file without revealing its contents.
func (f File) String() string { return fmt.Sprintf("%s (%d bytes)", f.Target, len(f.Data)) }

// GoString hides the contents from %#v as well.
func (f File) GoString() string { return f.String() }

// FileTargets returns the target paths of files, in order.
func FileTargets(files []File) []string {
	var out []string
	for _, f := range files {
		out = append(out, f.Target)
	}
	return out
}
