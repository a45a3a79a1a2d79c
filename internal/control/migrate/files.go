package migrate

import (
	"errors"
	"io/fs"
	"path/filepath"

	"shoal.dev/shoal/internal/lib/durable"
)

// Files migrates the files in a node's data folder. It must precede all that opens them. The release before reads the
// result too.
func Files(dataRoot string) error {
	if err := convertWireGuardKeys(filepath.Join(dataRoot, "network")); err != nil {
		return err
	}
	return removeKeyLeftovers(filepath.Join(dataRoot, "swarm"))
}

// convertWireGuardKeys turns the bare array of 0.1.0 into today's record.
func convertWireGuardKeys(dir string) error {
	const format = durable.Format(1)
	old, path := filepath.Join(dir, "wireguard.json"), filepath.Join(dir, "keys.json")

	var record struct{ Private []string }
	switch err := format.Read(old, &record.Private); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil: // package wireguard reports the damage, and makes a new key
		return durable.Rename(old, path)
	}

	if err := format.Write(path, record); err != nil {
		return err
	}
	return durable.Remove(old)
}

// removeKeyLeftovers removes the temporary files in which a crash of 0.1.0 may have left the node's key in plain text.
func removeKeyLeftovers(dir string) error {
	leftovers, err := filepath.Glob(filepath.Join(dir, ".node.pem.*"))
	if err != nil {
		return err
	}

	for _, path := range append(leftovers, filepath.Join(dir, "state.json.new")) {
		if err := durable.Remove(path); err != nil {
			return err
		}
	}
	return nil
}
