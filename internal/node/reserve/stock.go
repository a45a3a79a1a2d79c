package reserve

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// stock occupies an amount of one resource of the disk.
type stock interface {
	held() int64
	// resize gets as close to amount as the disk allows.
	resize(amount int64) error
}

// account decides how much a stock holds.
type account struct {
	stock
	portion, target int64
	floor           int64 // what only removals may use
}

func newAccount(s stock, portion int64) account {
	return account{stock: s, portion: portion, floor: s.held() / 2}
}

func (a *account) missing() int64 { return max(a.target-a.held(), 0) }

func (a *account) fill() error {
	err := a.resize(a.target)
	a.floor = a.held() / 2
	return err
}

// collect takes up to a portion from the disk, and reports whether that had next to nothing left.
func (a *account) collect() (isExhausted bool) {
	before := a.held()
	err := a.resize(min(before, a.target) + a.portion)
	return errors.Is(err, unix.ENOSPC) && a.held()-before < a.portion/4
}

func (a *account) release(purpose Purpose) error {
	held := a.held()
	floor := min(a.floor, held)
	if purpose == Remove {
		floor = 0
	}
	return a.resize(max(held-a.portion, floor))
}

// spaceFile is the path of a file that occupies bytes. They are allocated, and never written.
type spaceFile string

// allocationStep is small, because some file systems allocate all of a request or nothing.
const allocationStep = 64 << 10

func (path spaceFile) held() int64 {
	info, err := os.Stat(string(path))
	if err != nil {
		return 0
	}
	return info.Size()
}

func (path spaceFile) resize(amount int64) error {
	held := path.held()
	if amount == held {
		return nil
	}

	f, err := os.OpenFile(string(path), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()

	if amount < held {
		if err := f.Truncate(amount); err != nil {
			return err
		}
		return f.Sync() // ext4 reuses blocks only after a commit of its journal
	}

	for ; held < amount; held += allocationStep {
		if err := unix.Fallocate(int(f.Fd()), 0, held, min(allocationStep, amount-held)); err != nil {
			return &os.PathError{Op: "fallocate", Path: f.Name(), Err: err}
		}
	}
	return nil
}

// emptyFiles occupies inodes.
type emptyFiles struct {
	dir   string
	names []string
}

const emptyFilePrefix = "inode-"

func findEmptyFiles(dir string) *emptyFiles {
	files := &emptyFiles{dir: dir}
	entries, _ := os.ReadDir(dir) // it does not exist at the first start
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), emptyFilePrefix) {
			files.names = append(files.names, e.Name())
		}
	}
	return files
}

func (e *emptyFiles) held() int64 { return int64(len(e.names)) }

func (e *emptyFiles) resize(amount int64) error {
	for e.held() > amount {
		last := len(e.names) - 1
		if err := os.Remove(filepath.Join(e.dir, e.names[last])); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		e.names = e.names[:last]
	}

	for e.held() < amount {
		f, err := os.CreateTemp(e.dir, emptyFilePrefix)
		if err != nil {
			return err
		}

		e.names = append(e.names, strings.Clone(filepath.Base(f.Name())))
		if err := f.Close(); err != nil {
			return err
		}
	}
	return nil
}
