//go:build !linux

package restic

import (
	"errors"
	"os"
	"os/exec"
)

// Outside Linux, only `shoal backup prune` runs restic, in the foreground of a terminal.

func endWithParent(*exec.Cmd, *os.File) {}
func lowerPriority(int, bool)           {}

// memoryFile returns the path of a private temporary file with the text, which lasts until the repository is closed.
func (r *Repository) memoryFile(text string) (string, error) {
	f, err := os.CreateTemp("", "shoal-backup-")
	if err != nil {
		return "", err
	}

	r.files = append(r.files, temporaryFile(f.Name()))
	_, err = f.WriteString(text)
	return f.Name(), errors.Join(err, f.Close())
}

// temporaryFile is the path of a file that Close removes.
type temporaryFile string

func (f temporaryFile) Close() error { return os.Remove(string(f)) }
