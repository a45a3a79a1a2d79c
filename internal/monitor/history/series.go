package history

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// series is the file of one subject. The store's lock guards it.
type series struct {
	*layout
	header
	path    string
	foreign bool  // the file has a newer format, and is neither read nor written
	size    int64 // what it counts towards the store's limit

	// An active series is being measured, and has its full size reserved.
	active  bool
	addedAt int64 // time of the latest measurement
	pending []row // measurements of one minute that are not written yet, oldest first

	file   *os.File // nil while closed
	stored header   // as in the file
	newest int64    // no row in the file is later
}

// loadSeries reads the header of a file.
func loadSeries(l *layout, path string) (*series, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	data := make([]byte, headerSize)
	n, err := f.ReadAt(data, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}

	h, err := decodeHeader(data[:n])
	if errors.Is(err, errDamaged) {
		return nil, err
	}

	return &series{
		layout:  l,
		header:  h,
		path:    path,
		foreign: errors.Is(err, errNewer),
		size:    allocatedSize(path),
		stored:  h,
		newest:  h.last,
	}, nil
}

// allocatedSize returns the disk space of a sparse file, or 0 if there is none.
func allocatedSize(path string) int64 {
	var st syscall.Stat_t
	if syscall.Stat(path, &st) != nil {
		return 0
	}
	return st.Blocks * 512
}

// open opens the file, creating it if need be, and brings its header up to date.
func (s *series) open() error {
	if s.file == nil {
		f, err := os.OpenFile(s.path, os.O_RDWR, 0)
		if errors.Is(err, os.ErrNotExist) {
			s.stored = header{}
			f, err = createFile(s.path)
		}
		if err != nil {
			return err
		}

		s.file = f
	}
	if s.stored == s.header {
		return nil
	}

	data, err := s.header.encode()
	if err != nil {
		return err
	}
	if _, err := s.file.WriteAt(data, 0); err != nil {
		return err
	}

	s.stored = s.header
	return nil
}

func createFile(path string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	return os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
}

func (s *series) close() {
	if s.file != nil {
		_ = s.file.Close() // nothing is buffered
		s.file = nil
	}
}

// flush merges the pending measurements into every ring. They are dropped even if that fails.
func (s *series) flush() error {
	pending := s.pending
	if len(pending) == 0 {
		return nil
	}

	s.pending = pending[:0]
	if err := s.open(); err != nil {
		return err
	}

	var err error
	for _, r := range s.rings {
		err = errors.Join(err, s.mergeInto(r, pending))
	}

	s.newest = max(s.newest, pending[len(pending)-1].at)
	return err
}

// mergeInto adds consecutive measurements of one minute to a ring. Their rows are adjacent, so one write is enough.
func (s *series) mergeInto(r ring, pending []row) error {
	first := roundDown(pending[0].at, r.step)
	buf := make([]byte, 0, max(1, minute/r.step)*s.rowSize)
	for at := first; len(pending) > 0; at += r.step {
		if r.step == interval && at > s.newest { // the usual case, with nothing to merge
			buf = s.appendRow(buf, &pending[0])
			pending = pending[1:]
			continue
		}

		var sum rowSum
		if at <= s.newest {
			if err := s.readRows(r, at, at+r.step, sum.add); err != nil {
				return err
			}
		}
		for ; len(pending) > 0 && pending[0].at < at+r.step; pending = pending[1:] {
			sum.add(&pending[0])
		}

		buf = s.appendRow(buf, &row{at, sum.count, sum.mean(), sum.counts})
	}

	_, err := s.file.WriteAt(buf, s.position(r, first))
	return err
}

// readRows calls each for the rows from the one that covers from until before to, oldest first. The file must be open.
func (s *series) readRows(r ring, from, to int64, each func(*row)) error {
	const batch = 512 // rows
	to = roundUp(to, r.step)
	var current row
	for at := max(roundDown(from, r.step), to-r.span); at < to; {
		end := min(to, roundDown(at, r.span)+r.span, at+batch*r.step)
		buf := make([]byte, (end-at)/r.step*s.rowSize)
		if _, err := s.file.ReadAt(buf, s.position(r, at)); err != nil && !errors.Is(err, io.EOF) {
			return err
		}

		for data := range slices.Chunk(buf, int(s.rowSize)) {
			var ok bool
			current, ok = s.decodeRow(data)
			if ok && current.at == at { // otherwise it is from another turn of the ring
				each(&current)
			}

			at += r.step
		}
	}

	return nil
}
