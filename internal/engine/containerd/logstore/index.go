package logstore

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"

	"github.com/klauspost/compress/gzip"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/lib/logquery"
)

// An index is indexMagic and a record for each block of its file: a recordHeader, a wordFilter and the CRC-32 of both,
// in little endian. It is a cache that grows with a live file, and is never synced. Readers use it up to the first
// record that is wrong, and the indexer continues from there.
const (
	indexMagic       = "SHOALIX1"
	recordHeaderSize = 36
)

type recordHeader struct {
	End, TextEnd int64 // where the block ends, in the file and in its uncompressed text
	First, Last  int64
	FilterBytes  uint32
}

// indexEnd is how far an index is valid.
type indexEnd struct {
	index int64 // bytes of the index
	file  int64 // bytes of the file that they cover
	text  int64 // the same, uncompressed
}

// readIndex calls each for the indexed blocks of f. The filter is valid during the call. buf holds at least one record.
func (s *Store) readIndex(f *logFile, buf *bufio.Reader, each func(block, wordFilter)) indexEnd {
	if f.isIndexed(indexEnd{}) { // too small to have an index
		return indexEnd{}
	}

	index, err := os.Open(s.indexPath(f))
	if err != nil {
		return indexEnd{}
	}
	defer index.Close()

	buf.Reset(index)
	return decodeIndex(buf, f.size, each)
}

func newIndexBuffer() *bufio.Reader { return bufio.NewReaderSize(nil, 4*maxFilterBytes) }

func decodeIndex(r *bufio.Reader, fileSize int64, each func(block, wordFilter)) indexEnd {
	var magic [len(indexMagic)]byte
	if _, err := io.ReadFull(r, magic[:]); err != nil || string(magic[:]) != indexMagic {
		return indexEnd{}
	}

	end := indexEnd{index: int64(len(magic))}
	for {
		var h recordHeader
		record, _ := r.Peek(recordHeaderSize) // Decode notices if it is short
		_, err := binary.Decode(record, binary.LittleEndian, &h)
		if err != nil || h.FilterBytes == 0 || h.FilterBytes > maxFilterBytes || h.End <= end.file || h.End > fileSize {
			return end
		}

		size := recordHeaderSize + int(h.FilterBytes)
		record, err = r.Peek(size + crc32.Size)
		if err != nil || crc32.ChecksumIEEE(record[:size]) != binary.LittleEndian.Uint32(record[size:]) {
			return end
		}

		each(block{end.file, h.End, end.text, timeRange{h.First, h.Last}}, record[recordHeaderSize:size])
		end = indexEnd{end.index + int64(len(record)), h.End, h.TextEnd}
		_, _ = r.Discard(len(record)) // it is buffered
	}
}

// indexer builds the records that follow a position in an index.
type indexer struct {
	start   indexEnd
	end     indexEnd
	records []byte

	// The current block.
	filter wordFilter
	times  timeRange

	decoder shimdata.Decoder
	words   []logquery.Word
}

func newIndexer(start indexEnd) *indexer {
	x := &indexer{start: start, end: start}
	x.filter = make(wordFilter, maxFilterBytes)
	x.times = emptyRange()
	if start.index == 0 {
		x.records = []byte(indexMagic)
	}

	return x
}

// addText adds entries to the current block.
func (x *indexer) addText(text []byte) {
	x.end.text += int64(len(text))
	for range x.decoder.Lines(text) {
		if at, ok := x.decoder.Time(); ok {
			x.times = x.times.union(timeRange{at, at})
			x.words = logquery.AppendWords(x.words[:0], x.decoder.Text)
			x.filter.add(x.words)
		}
	}
}

// endBlock ends the current block at an offset in the file.
func (x *indexer) endBlock(offset int64) {
	filter := x.filter.shrink()
	header := recordHeader{offset, x.end.text, x.times.first, x.times.last, uint32(len(filter))}

	start := len(x.records)
	x.records, _ = binary.Append(x.records, binary.LittleEndian, header) // its size is fixed
	x.records = append(x.records, filter...)
	x.records = binary.LittleEndian.AppendUint32(x.records, crc32.ChecksumIEEE(x.records[start:]))

	x.end.file = offset
	x.end.index = x.start.index + int64(len(x.records))
	x.times = emptyRange()
	clear(x.filter)
}

// writeIndex puts x's records into the index of f, in place of anything from their position on.
func (s *Store) writeIndex(f *logFile, x *indexer) error {
	if err := os.MkdirAll(s.indexDir, 0o700); err != nil {
		return err
	}

	index, err := os.OpenFile(s.indexPath(f), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}

	_, err = index.WriteAt(x.records, x.start.index)
	return errors.Join(err, index.Truncate(x.end.index), index.Close())
}

// isIndexed reports whether an index covers enough of f. The last block of a plain file may still grow.
func (f *logFile) isIndexed(end indexEnd) bool {
	return end.file >= f.size || !f.compressed && f.size-end.file < shimdata.BlockSize
}

// extendIndex indexes about one piece's worth of the open file f, from start on.
func (s *Store) extendIndex(f *logFile, start indexEnd) (indexEnd, error) {
	x := newIndexer(start)
	buf := make([]byte, shimdata.BlockSize)
	addBlock := x.addPlainBlock
	if f.compressed {
		addBlock = x.addMember
	}

	for !f.isIndexed(x.end) && x.end.text-start.text < s.pieceSize {
		if err := addBlock(f, buf); err != nil {
			return start, err
		}
	}

	if err := s.writeIndex(f, x); err != nil {
		return start, err
	}

	return x.end, nil
}

func (x *indexer) addPlainBlock(f *logFile, buf []byte) error {
	if _, err := f.handle.ReadAt(buf, x.end.file); err != nil {
		return err
	}

	if end := shimdata.EndOfLines(buf); end > 0 {
		buf = buf[:end]
	}

	x.addText(buf)
	x.endBlock(x.end.text)
	return nil
}

// addMember adds a gzip member as one block. Older shims wrote a whole file as one member.
func (x *indexer) addMember(f *logFile, buf []byte) error {
	section := io.NewSectionReader(f.handle, x.end.file, f.size-x.end.file)
	buffered := bufio.NewReader(section) // given this, gzip does not read past the member
	z, err := gzip.NewReader(buffered)
	if err == nil {
		z.Multistream(false)
		err = shimdata.ReadBlocks(z, buf, func(text []byte) error {
			x.addText(text)
			return nil
		})
	}

	if err != nil {
		// The rest becomes a block that may hold any word, so that searches report the damage.
		copy(x.filter, bytes.Repeat([]byte{0xff}, len(x.filter)))
		x.times = f.times
		x.endBlock(f.size)
		return nil
	}

	read, err := section.Seek(0, io.SeekCurrent)
	x.endBlock(x.end.file + read - int64(buffered.Buffered()))
	return err
}
