package release

import (
	"os"
	"os/exec"
	"path/filepath"
)

// Carried is another project's program that a release carries beside shoald. Its value is its name on a host.
type Carried string

// The programs that a release carries. A plain `make build` has none.
const (
	Runc   Carried = "runc"
	Crun   Carried = "crun"
	Restic Carried = "restic"
)

// MinRestic is the oldest restic that can stand in for the carried one: the first that knows repositories of format 2.
const MinRestic = "0.14"

// FileName returns the name of the release's own copy, such as "shoal-runc".
func (c Carried) FileName() string { return "shoal-" + string(c) }

// Find returns the path of the copy beside the running program, or else the name of the host's, which may be missing
// from the PATH.
func (c Carried) Find() (program string, isCarried bool) {
	self, err := os.Executable()
	if err != nil {
		return string(c), false
	}
	return c.FindIn(filepath.Dir(self))
}

// FindIn is Find for the release whose programs are in dir, an absolute path.
func (c Carried) FindIn(dir string) (program string, isCarried bool) {
	path, err := exec.LookPath(filepath.Join(dir, c.FileName()))
	if err != nil {
		return string(c), false
	}
	return path, true
}
