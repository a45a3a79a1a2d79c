package upload

import (
	"errors"
	"io"
	"io/fs"
	"os"
)

// sourceKind is what the disk has at a bind's source.
type sourceKind int

const (
	missing sourceKind = iota
	emptyFolder
	fullFolder
	regularFile
)

// errSpecial is about a source such as a socket.
var errSpecial = errors.New("is neither a file nor a folder, so it cannot be copied: give its full path on the nodes")

// inspectSource returns the kind of the source at a path, which may be a symbolic link.
func inspectSource(file string) (sourceKind, error) {
	info, err := os.Stat(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if target, err := os.Readlink(file); err == nil {
			return missing, errors.New("is a link to " + target + ", which does not exist")
		}
		return missing, nil
	case err != nil:
		return missing, describeReadError(err)
	case info.Mode().IsRegular():
		return regularFile, nil
	case !info.IsDir():
		return missing, errSpecial
	}

	// One that cannot be read, such as a database's, counts as full.
	if dir, err := os.Open(file); err == nil {
		defer dir.Close()
		if _, err := dir.Readdirnames(1); errors.Is(err, io.EOF) {
			return emptyFolder, nil
		}
	}
	return fullFolder, nil
}
