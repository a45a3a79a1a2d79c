package logstore

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"

	"shoal.dev/shoal/internal/engine/containerd/logs"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/lib/logquery"
)

// smallFile is the size up to which a plain file is read whole rather than packed and indexed.
const smallFile = 16 << 10

// timeRange holds inclusive bounds in Unix nanoseconds.
type timeRange struct{ first, last int64 }

func emptyRange() timeRange { return timeRange{first: math.MaxInt64} }

func (r timeRange) union(o timeRange) timeRange {
	return timeRange{min(r.first, o.first), max(r.last, o.last)}
}

func (r timeRange) overlaps(o timeRange) bool { return r.first <= o.last && o.first <= r.last }

// widened returns r with a margin for an estimate: the two streams of a log are not written in strict order, and a
// file's modification time lags behind the clock.
func (r timeRange) widened() timeRange {
	const margin = int64(100 * time.Millisecond)
	return timeRange{r.first - margin, r.last + margin}
}

// timesOf returns the range of the complete entries in text.
func timesOf(text []byte) timeRange {
	var d shimdata.Decoder
	times := emptyRange()
	for entry := range bytes.Lines(text) {
		if !d.Decode(entry) {
			continue
		}

		if at, ok := d.Time(); ok {
			times = times.union(timeRange{at, at})
		}
	}

	return times
}

// logFile is a file that the shim wrote, or a piece of one.
type logFile struct {
	source logquery.Source
	// id is the time and a hash of the original file's first entry. It survives moving and compressing, also when
	// the slot's next task continues the log. It changes when the file is truncated and written again.
	id         string
	offset     int64     // of a piece, in the original
	times      timeRange // exact for pieces and small files, otherwise estimated from both ends
	compressed bool
	path       string
	// packedFrom is the offset from which pieces have replaced a plain file's text, or MaxInt64.
	packedFrom int64
	// endsBy is times.last, or that of a later file of the task if it is earlier.
	endsBy int64

	handle    *os.File // a live file is always open, since rotation renames it
	size      int64    // up to packedFrom; set by open and measure
	diskBytes int64    // set by measure
}

func (f *logFile) suffix() string {
	if f.compressed {
		return shimdata.CompressedSuffix
	}

	return ""
}

func (f *logFile) indexName() string { return fmt.Sprintf("%s.%d%s.idx", f.id, f.offset, f.suffix()) }

func (s *Store) indexPath(f *logFile) string { return filepath.Join(s.indexDir, f.indexName()) }

// serviceDir returns the name of the directory for the files of a source's service.
func serviceDir(s logquery.Source) string {
	return url.QueryEscape(s.Service) + "@" + url.QueryEscape(s.Stack)
}

// parseServiceDir reverses serviceDir, and reports whether dir is such a directory.
func parseServiceDir(dir os.DirEntry) (source logquery.Source, ok bool) {
	service, stack, ok := strings.Cut(dir.Name(), "@")
	source.Service, _ = url.QueryUnescape(service)
	source.Stack, _ = url.QueryUnescape(stack)
	return source, ok && dir.IsDir()
}

// account returns the name under which f counts toward the limits. A service's access log has its own.
func (f *logFile) account() string {
	if f.source.IsAccess() {
		return f.source.TaskID
	}
	return f.source.Service
}

func (s *Store) keptPath(f *logFile) string {
	name := fmt.Sprintf("%s.%s.%s.%d.%d.%d.log%s",
		f.source.Slot, f.source.TaskID, f.id, f.offset, f.times.first, f.times.last, f.suffix())
	return filepath.Join(s.keptDir, serviceDir(f.source), name)
}

// parseKeptName reverses keptPath for a file of the given service. It returns nil for any other name.
func parseKeptName(source logquery.Source, path string) *logFile {
	name, compressed := strings.CutSuffix(filepath.Base(path), shimdata.CompressedSuffix)
	fields := strings.Split(name, ".")
	if len(fields) != 7 || fields[6] != "log" {
		return nil
	}

	source.Slot, source.TaskID = fields[0], fields[1]
	f := &logFile{
		source:     source,
		id:         fields[2],
		compressed: compressed,
		path:       path,
		packedFrom: math.MaxInt64,
	}
	for i, number := range []*int64{&f.offset, &f.times.first, &f.times.last} {
		n, err := strconv.ParseInt(fields[3+i], 10, 64)
		if err != nil {
			return nil
		}

		*number = n
	}

	return f
}

// listKept returns the kept files of the tasks that q selects, oldest first. A file comes before its pieces.
func (s *Store) listKept(q *logquery.Query) ([]*logFile, error) {
	s.listMu.RLock()
	defer s.listMu.RUnlock()

	dirs, err := os.ReadDir(s.keptDir)
	if err != nil {
		return nil, ignoreMissing(err)
	}

	var files []*logFile
	for _, dir := range dirs {
		source, ok := parseServiceDir(dir)
		if !ok || !q.SelectsService(source.Service, source.Stack) {
			continue
		}

		entries, err := os.ReadDir(filepath.Join(s.keptDir, dir.Name()))
		if ignoreMissing(err) != nil {
			return nil, err
		}

		for _, e := range entries {
			f := parseKeptName(source, filepath.Join(s.keptDir, dir.Name(), e.Name()))
			if f != nil && q.SelectsTask(f.source) {
				files = append(files, f)
			}
		}
	}

	markPacked(files)
	sortFiles(files)
	return files, nil
}

// markPacked sets packedFrom in the plain files that have pieces.
func markPacked(files []*logFile) {
	plain := map[string]*logFile{}
	for _, f := range files {
		if !f.compressed {
			plain[f.id] = f
		}
	}

	for _, piece := range files {
		if f := plain[piece.id]; f != nil && piece.compressed {
			f.packedFrom = min(f.packedFrom, piece.offset)
		}
	}
}

// sortFiles sets endsBy, and sorts files by it. The files of one task stay in the order in which they were written,
// which their estimated times do not tell.
func sortFiles(files []*logFile) {
	slices.SortFunc(files, func(a, b *logFile) int {
		return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.offset, b.offset))
	})

	next := map[string]int64{} // by task
	for _, f := range slices.Backward(files) {
		f.endsBy = min(f.times.last, cmp.Or(next[f.source.TaskID], math.MaxInt64))
		next[f.source.TaskID] = f.endsBy
	}

	slices.SortStableFunc(files, func(a, b *logFile) int { return cmp.Compare(a.endsBy, b.endsBy) })
}

// listAll returns the live and kept files of the tasks that q selects. It looks in the order in which files move, so
// it misses none. The caller must close them, also after an error.
func (s *Store) listAll(q *logquery.Query) ([]*logFile, error) {
	var files []*logFile
	var failure error
	for _, l := range s.liveLogs(q) {
		live, err := l.openAll()
		files = append(files, live...)
		failure = cmp.Or(failure, err)
	}

	isLive := map[string]bool{}
	for _, f := range files {
		isLive[f.id] = true
	}

	kept, err := s.listKept(q)
	kept = slices.DeleteFunc(kept, func(f *logFile) bool { return isLive[f.id] })
	return append(files, kept...), cmp.Or(failure, err)
}

// open opens f unless it is open.
func (f *logFile) open() error {
	if f.handle != nil {
		return nil
	}

	handle, err := os.Open(f.path)
	if err != nil {
		return err
	}

	info, err := handle.Stat()
	if err != nil {
		return errors.Join(err, handle.Close())
	}

	f.handle = handle
	f.size = min(info.Size(), f.packedFrom)
	return nil
}

func (f *logFile) close() {
	if f.handle != nil {
		f.handle.Close()
		f.handle = nil
	}
}

func closeFiles(files []*logFile) {
	for _, f := range files {
		f.close()
	}
}

// logState changes whenever a live log is written, rotated or compressed.
type logState struct{ size, modified, dirModified int64 }

func (l liveLog) state() logState {
	var state logState
	if info, err := os.Stat(l.path); err == nil {
		state.size = info.Size()
		state.modified = info.ModTime().UnixNano()
	}

	if info, err := os.Stat(filepath.Dir(l.path)); err == nil {
		state.dirModified = info.ModTime().UnixNano()
	}

	return state
}

// openAll opens the log's files and those in its spool. The caller must close them, also after an error.
func (l liveLog) openAll() ([]*logFile, error) {
	handles, err := logs.OpenFiles(l.path)
	spooled, spoolErr := l.openSpool()
	return l.identifyAll(append(handles, spooled...)), errors.Join(err, spoolErr)
}

func (l liveLog) openSpool() ([]*os.File, error) {
	dir := shimdata.SpoolDir(l.path)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, ignoreMissing(err)
	}

	var handles []*os.File
	for _, e := range entries {
		handle, err := os.Open(filepath.Join(dir, e.Name()))
		if ignoreMissing(err) != nil {
			return handles, err
		}

		if err == nil {
			handles = append(handles, handle)
		}
	}

	return handles, nil
}

// identifyAll describes open files. It closes and omits duplicates and files without entries.
func (l liveLog) identifyAll(handles []*os.File) []*logFile {
	var files []*logFile
	for _, handle := range handles {
		f := l.identify(handle)
		if f == nil || slices.ContainsFunc(files, func(o *logFile) bool { return o.id == f.id }) {
			handle.Close()
			continue
		}

		files = append(files, f)
	}

	return files
}

// identify describes an open file by its beginning. It returns nil if no entry can be read.
func (l liveLog) identify(handle *os.File) *logFile {
	info, err := handle.Stat()
	if err != nil || info.Size() == 0 {
		return nil
	}

	f := &logFile{
		source:     l.source,
		compressed: strings.HasSuffix(handle.Name(), shimdata.CompressedSuffix),
		path:       handle.Name(),
		packedFrom: math.MaxInt64,
		handle:     handle,
		size:       info.Size(),
	}

	var text io.Reader = io.NewSectionReader(handle, 0, f.size)
	if f.compressed {
		text, err = gzip.NewReader(text)
		if err != nil {
			return nil
		}
	}

	head, times, isAll := readHead(text)
	if times == emptyRange() {
		return nil
	}

	first := head[:bytes.IndexByte(head, '\n')+1]
	sum := sha256.Sum256(append([]byte(l.source.Service+"."+l.source.Slot), first...))
	f.id = fmt.Sprintf("%016x%x", timesOf(first).last, sum[:6])

	f.times = times
	if !isAll {
		modified := info.ModTime().UnixNano()
		f.times = times.union(timeRange{modified, modified}).widened()
	}

	return f
}

// readHead reads smallFile bytes, or up to a block if it takes more to find an entry. isAll is true if r has ended.
func readHead(r io.Reader) (head []byte, times timeRange, isAll bool) {
	var buf bytes.Buffer
	for {
		_, err := io.CopyN(&buf, r, smallFile)
		times = timesOf(buf.Bytes())
		if err != nil || times != emptyRange() || buf.Len() >= shimdata.BlockSize {
			return buf.Bytes(), times, err != nil
		}
	}
}

// nextLine returns an offset soon after from at which a line of a plain file starts, or the file's size.
func (f *logFile) nextLine(from int64) (int64, error) {
	buf := make([]byte, shimdata.BlockSize)
	for ; from < f.size; from += int64(len(buf)) {
		n, err := f.handle.ReadAt(buf, from)
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}

		first := bytes.IndexByte(buf[:n], '\n') + 1
		if first == 0 {
			continue
		}

		// The entry that from lies in may be a piece of a line, which then goes on.
		var d shimdata.Decoder
		for i := range d.Lines(buf[first:n]) {
			first += i + bytes.IndexByte(buf[first+i:n], '\n') + 1
			break
		}
		return min(from+int64(first), f.size), nil
	}

	return f.size, nil
}
