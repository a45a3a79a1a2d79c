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

// pulledFiles has what one clone has pulled from a volume or pushed to it, by path in the node's folder. Only that
// clone may deploy over those versions: a colleague's has never seen them. It lies in the user's cache. Without it,
// those versions count as the user's changes.
type pulledFiles map[string]filelist.Pull

func (p pulledFiles) note(name string, base filelist.Known, content filelist.Content) {
	p[name] = filelist.Pull{Content: content, Turn: base.Turn}
}

// listCurrent returns those that still count, by relative path in a folder.
func (p pulledFiles) listCurrent(f *Folder, base filelist.Base) map[string]filelist.Pull {
	current := map[string]filelist.Pull{}
	for name, file := range p {
		relative, isWithin := filelist.Below(f.Subpath, name)
		if isWithin && file.Counts(base[name]) {
			current[relative] = file
		}
	}
	return current
}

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
