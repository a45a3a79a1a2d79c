package volume

import (
	"errors"
	"io/fs"
	"os"
	"strings"
)

// Stored describes a volume's directory.
type Stored struct {
	Name    string
	DataDir string
	// Backed means that the store mounts a file system at DataDir, as the volume's options say. Any other mount there
	// is an administrator's.
	Backed bool
	// Device is the source of that file system. It is empty if there is none, or the volume's record is damaged.
	Device string
}

// Inventory lists the volumes in a store's directory, damaged ones too. Unlike [Open] it changes nothing, so a daemon
// may be using the directory.
func Inventory(dir string) ([]Stored, error) {
	list, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	s := &Store{dir: dir, byName: map[string]*entry{}}
	var all []Stored
	for _, d := range list {
		if strings.HasPrefix(d.Name(), ".") {
			continue
		}

		s.loadVolume(d.Name(), nil)
		if e := s.byName[d.Name()]; e != nil {
			all = append(all, Stored{
				Name:    d.Name(),
				DataDir: s.dataDir(d.Name()),
				Backed:  e.mayHaveBacking(),
				Device:  e.Options["device"],
			})
		}
	}

	return all, nil
}
