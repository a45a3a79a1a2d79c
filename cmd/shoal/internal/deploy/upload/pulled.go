package upload

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"shoal.dev/shoal/internal/lib/filelist"
)

// pulledFiles has what one clone has pulled from a volume or pushed to it, by path in the node's folder. Only that
// clone may deploy over those versions: a colleague's has never seen them. It lies in the user's cache, since without
// it a deploy leaves them as they are.
type pulledFiles map[string]pulledFile

type pulledFile struct {
	// Base and Turn tell what had been delivered then. The pull counts until the next delivery of the path.
	Base    filelist.Content
	Turn    int
	Content filelist.Content
}

func (p pulledFiles) note(name string, base filelist.Known, content filelist.Content) {
	p[name] = pulledFile{base.Content, base.Turn, content}
}

// listCurrent returns the content of those that still count, by relative path in a folder.
func (p pulledFiles) listCurrent(f *Folder, base filelist.Base) map[string]filelist.Content {
	current := map[string]filelist.Content{}
	for name, file := range p {
		relative, isWithin := filelist.Below(f.Subpath, name)
		if isWithin && file.Base == base[name].Content && file.Turn == base[name].Turn {
			current[relative] = file.Content
		}
	}
	return current
}

func (s Stack) locatePulled(volume string) (string, error) {
	dir, err := os.UserCacheDir()
	name := sha256.Sum256([]byte(s.Dir + "\x00" + volume))
	return filepath.Join(dir, "shoal", "pulled", fmt.Sprintf("%.16x", name)), err
}

func (s Stack) readPulled(volume string) pulledFiles {
	pulled := pulledFiles{}
	if file, err := s.locatePulled(volume); err == nil {
		data, _ := os.ReadFile(file) // most clones have pulled nothing
		if filelist.Decode(bytes.NewReader(data), &pulled) != nil || pulled == nil {
			return pulledFiles{}
		}
	}
	return pulled
}

func (s Stack) writePulled(volume string, pulled pulledFiles) error {
	file, err := s.locatePulled(volume)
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
