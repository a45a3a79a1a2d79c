package setup

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// maxReleaseSize limits a package or an unpacked archive, in bytes. A release takes about a tenth of it.
const maxReleaseSize = 1 << 30

// unpackArchive writes the files of a release's archive below dir.
func unpackArchive(file io.Reader, dir string) error {
	decoder, err := zstd.NewReader(file, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer decoder.Close()

	content := io.LimitReader(decoder, maxReleaseSize)
	archive := tar.NewReader(content)
	for {
		h, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF):
			_, err := io.Copy(io.Discard, content) // the checksum comes last
			return err
		case err != nil:
			return err
		case h.Typeflag == tar.TypeDir:
			continue
		case h.Typeflag != tar.TypeReg || !filepath.IsLocal(h.Name):
			return fmt.Errorf("%q does not belong in a release", h.Name)
		}

		if err := createFile(filepath.Join(dir, h.Name), fs.FileMode(h.Mode)&0o755, archive); err != nil {
			return err
		}
	}
}

// createFile writes a new file. It syncs only programs; hundreds of man pages are not worth the time.
func createFile(path string, mode fs.FileMode, content io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err != nil {
		return err
	}

	_, err = io.Copy(f, content)
	if err == nil && mode&0o100 != 0 {
		err = f.Sync()
	}

	return errors.Join(err, f.Close())
}

// moveFiles moves each file below from to the same place below to. The order is lexical, so shoald is replaced after
// its helpers.
func moveFiles(from, to string, rename func(from, to string) error) error {
	return fs.WalkDir(os.DirFS(from), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.MkdirAll(filepath.Join(to, name), 0o755)
		}

		return rename(filepath.Join(from, name), filepath.Join(to, name))
	})
}

// linkPrograms creates the directory to, with hard links to Shoal's programs in from.
func linkPrograms(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}

	for _, entry := range entries {
		if entry.IsDir() || !strings.Contains(entry.Name(), "shoal") {
			continue
		}
		if err := os.Link(filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())); err != nil {
			return err
		}
	}

	return nil
}
