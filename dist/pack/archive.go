package main

import (
	"archive/tar"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zip"
	"github.com/klauspost/compress/zstd"
)

// zstdWindow lets a program refer to what it shares with those before it. Unpacking takes as much memory, on machines
// that may have little; twice the window would save only 3%.
const zstdWindow = 64 << 20

// writeArchive writes entries to file, which is a .zip, .tar.gz or .tar.zst. It leaves no partial file.
func (p *packer) writeArchive(file string, entries []entry) (err error) {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, f.Close())
		if err != nil {
			os.Remove(file)
		}
	}()

	var compressor io.WriteCloser
	switch filepath.Ext(file) {
	case ".zip":
		return p.writeZip(f, entries)
	case ".gz":
		compressor, err = gzip.NewWriterLevel(f, p.deflateLevel())
	default:
		compressor, err = zstd.NewWriter(f, p.zstdOptions()...)
	}
	if err != nil {
		return err
	}

	return errors.Join(p.writeTar(compressor, entries), compressor.Close())
}

func (p *packer) deflateLevel() int {
	if p.fast {
		return flate.BestSpeed
	}

	return flate.BestCompression
}

func (p *packer) zstdOptions() []zstd.EOption {
	if p.fast {
		return []zstd.EOption{zstd.WithEncoderLevel(zstd.SpeedFastest)}
	}

	return []zstd.EOption{zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(zstdWindow)}
}

// writeTar writes no directories, so unpacking into a prefix changes the mode of none.
func (p *packer) writeTar(w io.Writer, entries []entry) error {
	archive := tar.NewWriter(w)
	for _, e := range entries {
		info, err := os.Stat(e.source)
		if err != nil {
			return err
		}

		header := &tar.Header{
			Name:    e.name,
			Mode:    int64(e.mode),
			Size:    info.Size(),
			ModTime: p.modTime,
		}
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
		if err := copyFile(archive, e.source); err != nil {
			return err
		}
	}

	return archive.Close()
}

func (p *packer) writeZip(w io.Writer, entries []entry) error {
	archive := zip.NewWriter(w)
	archive.RegisterCompressor(zip.Deflate, func(w io.Writer) (io.WriteCloser, error) {
		return flate.NewWriter(w, p.deflateLevel())
	})

	for _, e := range entries {
		header := &zip.FileHeader{Name: e.name, Method: zip.Deflate, Modified: p.modTime}
		header.SetMode(e.mode)

		content, err := archive.CreateHeader(header)
		if err != nil {
			return err
		}
		if err := copyFile(content, e.source); err != nil {
			return err
		}
	}

	return archive.Close()
}

// writeChecksums writes a list for `sha256sum --check`.
func writeChecksums(list string, files []string) error {
	var text []byte
	for _, file := range files {
		hash := sha256.New()
		if err := copyFile(hash, file); err != nil {
			return err
		}

		text = fmt.Appendf(text, "%x  %s\n", hash.Sum(nil), filepath.Base(file))
	}

	return os.WriteFile(list, text, 0o644)
}

func copyFile(w io.Writer, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()

	_, err = io.Copy(w, f)
	return err
}
