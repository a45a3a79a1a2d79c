package logstore

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/klauspost/compress/gzip"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/lib/logquery"
)

// sampleDistance is the size of the blocks into which a search divides plain text that is not indexed yet.
const sampleDistance = 4 << 20

// block is a part of a file that can be read by itself.
type block struct {
	start, end int64
	textStart  int64 // start, in the uncompressed text
	times      timeRange
}

// scanner reads the lines that match a query. It reuses its buffers from file to file.
type scanner struct {
	store   *Store
	query   *logquery.Query
	matcher *logquery.Matcher

	decoder shimdata.Decoder
	input   *bufio.Reader
	gzip    gzip.Reader
	text    []byte
}

func (s *Store) newScanner(q *logquery.Query) *scanner {
	return &scanner{
		store:   s,
		query:   q,
		matcher: q.Matcher(),
		input:   newIndexBuffer(),
		text:    make([]byte, shimdata.BlockSize),
	}
}

// findBlocks returns the blocks of the open file f that may have matches within times, in the file's order. For a
// plain file, the last one always reaches to the end.
func (s *scanner) findBlocks(f *logFile, times timeRange) ([]block, error) {
	var blocks []block
	indexed := s.store.readIndex(f, s.input, func(b block, filter wordFilter) {
		if b.times.overlaps(times) && filter.mayHold(s.query.Words) {
			blocks = append(blocks, b)
		}
	})

	rest := block{indexed.file, f.size, indexed.text, f.times}
	if f.compressed {
		if rest.start < rest.end && rest.times.overlaps(times) {
			blocks = append(blocks, rest)
		}

		return blocks, nil
	}

	// The indexer may be gigabytes behind a flood. Estimate the times of that text from samples.
	previous := timeRange{f.times.first, f.times.first}
	for rest.end-rest.start > 2*sampleDistance {
		cut, err := f.nextLine(rest.start + sampleDistance)
		if err != nil {
			return nil, err
		}

		_, sample, _ := readHead(io.NewSectionReader(f.handle, cut, f.size-cut))
		if sample == emptyRange() {
			sample = f.times
		}

		if b := (block{rest.start, cut, rest.start, previous.union(sample).widened()}); b.times.overlaps(times) {
			blocks = append(blocks, b)
		}

		previous = sample
		rest.start, rest.textStart = cut, cut
	}

	rest.times = timeRange{0, math.MaxInt64}
	return append(blocks, rest), nil
}

// scan passes the matches in a block to emit, in batches, if wants accepts their position. It returns the offset in
// the original file after the last complete entry.
func (s *scanner) scan(
	ctx context.Context,
	f *logFile,
	b block,
	wants func(logquery.Cursor) bool,
	emit func([]logquery.Line),
) (end int64, err error) {
	offset := f.offset + b.textStart
	end = offset

	var text io.Reader = io.NewSectionReader(f.handle, b.start, b.end-b.start)
	if f.compressed {
		s.input.Reset(text)
		if err := s.gzip.Reset(s.input); err != nil {
			return end, fmt.Errorf("reading %s: %w", f.path, err)
		}

		text = &s.gzip
	}

	var lines []logquery.Line
	err = shimdata.ReadBlocks(text, s.text, func(text []byte) error {
		if i := bytes.LastIndexByte(text, '\n'); i >= 0 {
			end = offset + int64(i) + 1
		}

		lines = lines[:0]
		for i := range s.decoder.Lines(text) {
			at, ok := s.match(f.source)
			if ok && wants(logquery.Cursor{Time: at, TaskID: f.source.TaskID, Offset: offset + int64(i)}) {
				lines = append(lines, s.line(f.source, at, offset+int64(i)))
			}
		}

		offset += int64(len(text))
		if len(lines) > 0 {
			emit(lines)
		}

		return context.Cause(ctx)
	})
	if err != nil {
		return end, fmt.Errorf("reading %s: %w", f.path, err)
	}

	return end, nil
}

// match returns the time of the decoded line if its text and stream match.
func (s *scanner) match(source logquery.Source) (at int64, ok bool) {
	if !s.matcher.Matches(s.decoder.Text, s.stream(source)) {
		return 0, false
	}

	return s.decoder.Time()
}

// line returns a copy of the line that was matched last.
func (s *scanner) line(source logquery.Source, at, offset int64) logquery.Line {
	return logquery.Line{
		Time:   time.Unix(0, at).UTC(),
		Source: source,
		Stream: s.stream(source),
		Text:   string(s.decoder.Text),
		Offset: offset,
	}
}

// stream returns the stream of the decoded line.
func (s *scanner) stream(source logquery.Source) string {
	switch {
	case source.IsAccess():
		return logquery.Access
	case s.decoder.Stderr:
		return logquery.Stderr
	}
	return logquery.Stdout
}
