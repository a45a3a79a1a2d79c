package engine

import (
	"fmt"
	"io/fs"
	"strings"
)

// VariablesDir holds the files that are secret variables. The container's command, its execs and its health checks
// have the content of VariablesDir/NAME as the variable NAME, which no inspection shows and no disk stores.
const VariablesDir = "/.shoal/env"

// VariableFile returns the file that sets a secret variable. Execs of any user must be able to read it.
func VariableFile(name string, value []byte) File {
	return File{Target: VariablesDir + "/" + name, Mode: 0o444, Data: value}
}

// VariableNames returns the names of the secret variables among the targets of files.
func VariableNames(targets []string) (names []string) {
	for _, target := range targets {
		if name, ok := strings.CutPrefix(target, VariablesDir+"/"); ok {
			names = append(names, name)
		}
	}
	return names
}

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
