package logs

import (
	"os"
	"path/filepath"
	"strings"

	"shoal.dev/shoal/internal/engine/ledger"
)

// Move gives the log of one stopped container to another, which then appends to it. It does nothing if their drivers
// differ. Another call finishes a move that was interrupted.
func Move(from, to *ledger.Container) error {
	if from.LogPath() == "" || from.HostConfig.LogConfig.Type != to.HostConfig.LogConfig.Type {
		return nil
	}

	entries, err := os.ReadDir(from.Dir)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		path := filepath.Join(from.Dir, entry.Name())
		suffix, isLog := strings.CutPrefix(path, from.LogPath())

		switch {
		case entry.Name() == checkpointFile: // or a log server would get all lines again
			err = os.Rename(path, filepath.Join(to.Dir, checkpointFile))
		case isLog:
			err = os.Rename(path, to.LogPath()+suffix)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
