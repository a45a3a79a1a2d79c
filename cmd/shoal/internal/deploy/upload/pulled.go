package upload

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"

	"shoal.dev/shoal/internal/lib/filelist"
)

// pulledFiles has what one clone has pulled from a volume or pushed to it, by path in the node's folder. A deploy does
// not send those versions. They lie in the user's cache, and give no right to replace anything.
type pulledFiles map[string]filelist.Content

// locatePulled goes by the volume's ID, since a new volume or another server must get the pulled files.
func (s Stack) locatePulled(r remote) (string, error) {
	dir, err := os.UserCacheDir()
	name := sha256.Sum256([]byte(s.Dir + "\x00" + r.volume + "\x00" + r.id))
	return filepath.Join(dir, "shoal", "pulled", fmt.Sprintf("%.16x", name)), err
}

func (s Stack) readPulled(remotes ...remote) pulledFiles {
	all := pulledFiles{}
	for _, r := range remotes {
		file, _ := s.locatePulled(r) // without a cache, no pull has succeeded
		data, _ := os.ReadFile(file) // most clones have pulled nothing

		var pulled pulledFiles
		if filelist.Decode(bytes.NewReader(data), &pulled) == nil {
			maps.Copy(all, pulled)
		}
	}
	return all
}

func (s Stack) writePulled(r remote, pulled pulledFiles) error {
	file, err := s.locatePulled(r)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}

	var data bytes.Buffer
	if err := filelist.Encode(&data, pulled); err != nil {
		return err
	}
	return os.WriteFile(file, data.Bytes(), 0o600)
}

// forgetPulled ends the pulls of the paths that a deploy gives another version, so that the user can return to them.
func (s Stack) forgetPulled(r remote, changes []filelist.Change) error {
	pulled := s.readPulled(r)
	before := len(pulled)
	for _, c := range changes {
		if !c.IsPulled && c.From.Content != c.To.Content {
			delete(pulled, c.To.Path)
		}
	}

	if len(pulled) == before {
		return nil
	}
	return s.writePulled(r, pulled)
}
