package logstore

import (
	"bytes"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"

	"github.com/klauspost/compress/gzip"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/lib/durable"
)

// pieceSize is the amount of text in a piece, and so the unit of background work and of deletion.
const pieceSize = 16 << 20

// needsPacking reports whether pieces should replace the measured kept file f.
func (f *logFile) needsPacking() bool {
	return !f.compressed && (f.size > smallFile || f.packedFrom != math.MaxInt64)
}

// packTail packs the newest unpacked text of a plain kept file into a piece, and deletes the file once nothing is left.
// The file itself never changes: the names of its pieces tell how far the work is, after a crash too.
func (s *Store) packTail(f *logFile) error {
	if err := f.open(); err != nil {
		return err
	}
	defer f.close()

	var start int64
	for from := f.size - s.pieceSize; from > s.pieceSize/4 && start == 0; from -= s.pieceSize {
		next, err := f.nextLine(from)
		if err != nil {
			return err
		}

		if next < f.size { // a power cut may leave a long run of zeros
			start = next
		}
	}

	if f.size > 0 {
		if err := s.writePiece(f, start); err != nil {
			return err
		}
	}

	if start > 0 {
		return nil
	}

	return s.remove(f)
}

// unnamedPiecePath is where a piece is written, since its name depends on its content.
func (s *Store) unnamedPiecePath() string { return filepath.Join(s.keptDir, "packing") }

// removeUnnamedPiece deletes what a crash left of a piece, which may be any service's.
func (s *Store) removeUnnamedPiece() error {
	path := s.unnamedPiecePath()
	return errors.Join(ignoreMissing(os.Remove(path)), ignoreMissing(os.Remove(path+durable.TempSuffix)))
}

// writePiece compresses and indexes the open file f from start on.
func (s *Store) writePiece(f *logFile, start int64) error {
	piece := &logFile{
		source:     f.source,
		id:         f.id,
		offset:     start,
		times:      emptyRange(),
		compressed: true,
		packedFrom: math.MaxInt64,
	}

	unnamed := s.unnamedPiecePath()
	x := newIndexer(indexEnd{})
	err := durable.Write(unnamed, 0o600, func(w io.Writer) error {
		var member bytes.Buffer
		z := gzip.NewWriter(&member)
		text := io.NewSectionReader(f.handle, start, f.size-start)
		return shimdata.ReadBlocks(text, make([]byte, shimdata.BlockSize), func(text []byte) error {
			z.Reset(&member)
			_, err := z.Write(text)
			if err := errors.Join(err, z.Close()); err != nil {
				return err
			}

			x.addText(text)
			piece.times = piece.times.union(x.times)
			x.endBlock(x.end.file + int64(member.Len()))
			_, err = member.WriteTo(w)
			return err
		})
	})
	if err != nil {
		return err
	}

	if piece.times == emptyRange() {
		piece.times = f.times
	}

	if err := s.writeIndex(piece, x); err != nil {
		return err
	}

	return durable.Rename(unnamed, s.keptPath(piece))
}
