package files

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// sourceKind is what the disk has at a bind's source.
type sourceKind int

const (
	missing     sourceKind = iota
	emptyFolder            // without any entry
	blankFolder            // with dot files and a README at most
	fullFolder
	regularFile
)

// errSpecial is about a source such as a socket.
var errSpecial = errors.New("is neither a file nor a folder, so it cannot be copied: give its full path on the nodes")

// inspectSource returns the kind of the source at a path, which may be a symbolic link. For a blank folder it also
// returns the names of the dot files that seem to be more than placeholders.
func inspectSource(file string) (kind sourceKind, dotFiles []string, err error) {
	info, err := os.Stat(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if target, err := os.Readlink(file); err == nil {
			return 0, nil, errors.New("is a link to " + target + ", which does not exist")
		}
		return missing, nil, nil
	case err != nil:
		return 0, nil, describeReadError(err)
	case info.Mode().IsRegular():
		return regularFile, nil, nil
	case !info.IsDir():
		return 0, nil, errSpecial
	}

	entries, err := os.ReadDir(file)
	if err != nil {
		return fullFolder, nil, nil // such as a database's, which another user owns
	}
	if len(entries) == 0 {
		return emptyFolder, nil, nil
	}

	for _, e := range entries {
		switch name := e.Name(); {
		case isContent(name):
			return fullFolder, nil, nil
		case strings.HasPrefix(name, ".") && !slices.Contains(placeholders, name):
			dotFiles = append(dotFiles, name)
		}
	}

	return blankFolder, dotFiles, nil
}

// placeholders lists the dot files that only keep a folder in Git, or that a desktop leaves behind.
var placeholders = []string{".gitkeep", ".keep", ".gitignore", ".empty", ".placeholder", ".DS_Store"}

// isContent reports whether a file's name suggests more than an explanation or placeholder in a folder for data.
func isContent(name string) bool {
	stem, _, _ := strings.Cut(name, ".")
	return stem != "" && !strings.EqualFold(stem, "readme")
}

// isNamedLikeFile reports whether a source has an extension. That of conf.d marks a folder.
func isNamedLikeFile(source string) bool {
	name := path.Base(source)
	ext := path.Ext(name)
	return name == ".env" || name == "Caddyfile" || len(ext) > 1 && ext != name && ext != ".d"
}
