// Package recipe makes a .deb or an .rpm from a release's archive, so that a client need carry the programs only once.
//
// A recipe is an uncompressed package with the programs cut out. The archive holds both, and putting them together
// gives the very bytes that the packaging tool wrote. This package therefore knows neither format.
package recipe

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"shoal.dev/shoal/internal/lib/release"
)

// probeSize is how many bytes of a program are searched for in a package.
const probeSize = 256

// Recipe describes one file as a sequence of parts. An archive has it as JSON.
type Recipe struct {
	Parts  []Part
	SHA256 []byte // of the result
}

// Part is some bytes, followed by a range of a file in the archive if File is not empty.
type Part struct {
	Bytes  []byte `json:",omitempty"`
	File   string `json:",omitempty"`
	Offset int64  `json:",omitempty"`
	Size   int64  `json:",omitempty"`
}

// Path returns where an archive has the recipe for a format.
func Path(format release.Format) string { return "share/shoal/recipes/" + string(format) + ".json" }

// Derive returns the recipe for pkg from the named files, in the order in which pkg has them. A file may be in pieces
// there, since an rpm's payload is at least framed as gzip. What is not found stays in the recipe.
func Derive(pkg []byte, names []string, read func(name string) ([]byte, error)) (Recipe, error) {
	sum := sha256.Sum256(pkg)
	r := Recipe{SHA256: sum[:]}
	for _, name := range names {
		file, err := read(name)
		if err != nil {
			return Recipe{}, err
		}

		for offset, misses := 0, 0; offset+probeSize <= len(file) && misses < 2; {
			start := bytes.Index(pkg, file[offset:offset+probeSize])
			if start < 0 { // a frame begins within the probe, and so not within the next
				offset, misses = offset+probeSize, misses+1
				continue
			}

			size := countEqual(pkg[start:], file[offset:])
			r.Parts = append(r.Parts, Part{
				Bytes:  pkg[:start],
				File:   name,
				Offset: int64(offset),
				Size:   int64(size),
			})
			pkg, offset, misses = pkg[start+size:], offset+size, 0
		}
	}

	r.Parts = append(r.Parts, Part{Bytes: pkg})
	return r, nil
}

// countEqual returns the length of the prefix that a and b share.
func countEqual(a, b []byte) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}

	return n
}

// Assemble writes the package of a format to w, from an unpacked archive.
func Assemble(w io.Writer, archive fs.FS, format release.Format) error {
	data, err := fs.ReadFile(archive, Path(format))
	if err != nil {
		return err
	}

	var r Recipe
	if err := json.Unmarshal(data, &r); err != nil {
		return fmt.Errorf("%s: %w", Path(format), err)
	}

	hash := sha256.New()
	for _, part := range r.Parts {
		if err := part.write(io.MultiWriter(w, hash), archive); err != nil {
			return err
		}
	}

	if !bytes.Equal(hash.Sum(nil), r.SHA256) {
		return errors.New("the programs are not those of the recipe")
	}

	return nil
}

func (p Part) write(w io.Writer, archive fs.FS) error {
	if _, err := w.Write(p.Bytes); err != nil || p.File == "" {
		return err
	}

	f, err := archive.Open(p.File)
	if err != nil {
		return err
	}
	defer f.Close()

	content, ok := f.(io.ReaderAt)
	if !ok {
		return fmt.Errorf("%s is not a regular file", p.File)
	}

	_, err = io.Copy(w, io.NewSectionReader(content, p.Offset, p.Size))
	return err
}
