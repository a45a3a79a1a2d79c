package files

import (
	"archive/tar"
	"context"
	"encoding/json"
	"os"
	"path"
	"path/filepath"
	"time"

	"shoal.dev/shoal/internal/lib/datafile"
)

const (
	// maxNamesOfFolder is how many names a seed's note has for an ignored folder before it has only the folder's.
	maxNamesOfFolder = 1000

	ignoreFileName = ".gitignore"
	// maxIgnoreFileSize is in bytes.
	maxIgnoreFileSize = 1 << 20
)

// readSeedNote sets the note of a folder that seeds a volume.
func (l *listing) readSeedNote(ctx context.Context) (err error) {
	if !l.isSeed || l.isFile {
		return nil
	}

	l.note = &datafile.SeedNote{IsData: l.isData}
	if !l.isData {
		l.readIgnoreFiles()
	}
	if !l.omitsIgnored { // it is all data, or all tracked
		return nil
	}

	for _, name := range l.ignored {
		l.note.Ignored = append(l.note.Ignored, l.listFilesBelow(name)...)
	}

	l.note.Untracked, err = listGitFiles(ctx, l.Path, "--others", "--exclude-standard", "--directory")
	return err
}

// readIgnoreFiles adds each .gitignore above and in the seed to the note. The checkout of a Git deployment has no .git
// to mark its top, but the process that reads it is confined to a folder without other files.
func (l *listing) readIgnoreFiles() {
	seed, err := filepath.EvalSymlinks(l.Path)
	if err != nil {
		return
	}

	top, folders := seed, []string{seed}
	for !isRepository(top) && filepath.Dir(top) != top {
		top = filepath.Dir(top)
		folders = append(folders, top)
	}
	for _, name := range l.taken {
		if path.Base(name) == ignoreFileName {
			folders = append(folders, filepath.Join(seed, filepath.FromSlash(path.Dir(name))))
		}
	}

	fromTop := func(folder string) string {
		relative, _ := filepath.Rel(top, folder) // all are below the top
		return filepath.ToSlash(relative)
	}

	texts := map[string]string{}
	for _, folder := range folders {
		// Like Git, this follows no link, and skips a file that it cannot read.
		file := filepath.Join(folder, ignoreFileName)
		if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() || info.Size() > maxIgnoreFileSize {
			continue
		}
		if text, err := os.ReadFile(file); err == nil {
			texts[fromTop(folder)] = string(text)
		}
	}

	if len(texts) > 0 {
		l.note.IgnoreFiles, l.note.Path = texts, fromTop(seed)
	}
}

// listFilesBelow returns the files at or below a name. A folder's name would say too much: Git also calls a deleted
// package ignored while its __pycache__ is left, and the package's code must leave the volume.
func (l *listing) listFilesBelow(name string) (names []string) {
	if info, err := os.Lstat(l.localPath(name)); err != nil || !info.IsDir() {
		return []string{name}
	}

	entries, err := os.ReadDir(l.localPath(name))
	if err != nil {
		return []string{name}
	}

	for _, entry := range entries {
		names = append(names, l.listFilesBelow(path.Join(name, entry.Name()))...)
		if len(names) > maxNamesOfFolder {
			return []string{name}
		}
	}
	return names
}

// writeSeedNote adds the note to an image's layer, if there is one.
func (l *listing) writeSeedNote(layer *tar.Writer, at time.Time) error {
	if l.note == nil {
		return nil
	}

	data, err := json.Marshal(l.note)
	if err != nil {
		return err
	}

	header := &tar.Header{
		Name:    datafile.SeedNoteName,
		Mode:    0o600,
		Size:    int64(len(data)),
		ModTime: at,
	}
	if err := layer.WriteHeader(header); err != nil {
		return err
	}

	_, err = layer.Write(data)
	return err
}
