package logstore

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/lib/logquery"
)

const (
	accessFile = "access.log"
	// minAccessBytes is the least size at which a live access log is moved to the kept files, and maxAccessAge the
	// longest that a line stays in it.
	minAccessBytes = 256 << 10
	maxAccessAge   = 24 * time.Hour
	// accessIndexDelay is the age from which a live access log is indexed.
	accessIndexDelay = time.Minute
)

// accessLogs holds the live access logs: one for each service with recent requests.
type accessLogs struct {
	dir string
	// writeMu is held while a file is written or moved.
	writeMu sync.Mutex
	entries []byte // guarded by writeMu

	load sync.Once
	mu   sync.Mutex
	live map[string]*accessLog // by the log's path
}

// accessLog is a live access log. Its own fields are guarded by writeMu.
type accessLog struct {
	liveLog
	began   time.Time // the time of its first line; zero if that is not known yet
	isWhole bool      // it is known to end with a complete entry
}

func (a *accessLogs) newLog(service, stack string) *accessLog {
	source := logquery.Source{Stack: stack, Service: service, Slot: logquery.Access}
	dir := serviceDir(source)
	sum := sha256.Sum256([]byte(dir))
	source.TaskID = fmt.Sprintf("%s-%x", logquery.Access, sum[:8])
	return &accessLog{liveLog: liveLog{source: source, path: filepath.Join(a.dir, dir, accessFile)}}
}

// lock locks mu, after finding the logs that an earlier daemon left.
func (a *accessLogs) lock() {
	a.load.Do(func() {
		a.live = map[string]*accessLog{}
		dirs, _ := os.ReadDir(a.dir) // there is none without an edge
		for _, dir := range dirs {
			if source, ok := parseServiceDir(dir); ok {
				l := a.newLog(source.Service, source.Stack)
				a.live[l.path] = l
			}
		}
	})
	a.mu.Lock()
}

func (a *accessLogs) list() []*accessLog {
	a.lock()
	defer a.mu.Unlock()

	return slices.Collect(maps.Values(a.live))
}

// find returns a service's log, which it adds if there is none, and the number of logs.
func (a *accessLogs) find(service, stack string) (*accessLog, int) {
	l := a.newLog(service, stack)

	a.lock()
	defer a.mu.Unlock()

	a.live[l.path] = cmp.Or(a.live[l.path], l)
	return a.live[l.path], len(a.live)
}

// AppendAccess adds lines, each with its time and its newline, to a service's access log. After an error, the log has
// none of them.
func (s *Store) AppendAccess(service, stack string, lines iter.Seq2[time.Time, []byte]) error {
	a := &s.access
	a.writeMu.Lock()
	defer a.writeMu.Unlock()

	a.entries = a.entries[:0]
	for at, line := range lines {
		a.entries = shimdata.AppendEntry(a.entries, line, logquery.Access, nil, at.UTC())
	}

	l, count := a.find(service, stack)
	size, err := l.append(a.entries)
	if err != nil {
		return err
	}

	// The limits count only kept files, so all live ones together get a tenth on top.
	if size >= min(max(s.limits.Bytes/10/int64(count), minAccessBytes), s.pieceSize) {
		_ = s.keepAccess(l) // upkeep tries again, and reports a failure
	}
	return nil
}

// append writes all of entries or nothing, and returns the file's size.
func (l *accessLog) append(entries []byte) (int64, error) {
	const flags = os.O_CREATE | os.O_RDWR | os.O_APPEND
	file, err := os.OpenFile(l.path, flags, 0o600)
	if errors.Is(err, os.ErrNotExist) && os.MkdirAll(filepath.Dir(l.path), 0o700) == nil {
		file, err = os.OpenFile(l.path, flags, 0o600)
	}
	if err != nil {
		return 0, err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return 0, err
	}

	if !l.isWhole && info.Size() > 0 { // a power cut may have left a part of an entry
		var last [1]byte
		if _, err := file.ReadAt(last[:], info.Size()-1); err != nil || last[0] != '\n' {
			entries = append([]byte("\n"), entries...)
		}
	}

	_, err = file.Write(entries)
	l.isWhole = err == nil
	if err != nil {
		return 0, errors.Join(err, file.Truncate(info.Size()))
	}
	return info.Size() + int64(len(entries)), nil
}

// keepAccess moves a live access log to the kept files. The caller must hold writeMu.
func (s *Store) keepAccess(l *accessLog) error {
	files, err := l.openAll()
	if err := errors.Join(err, s.keepFiles(files)); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Dir(l.path)); err != nil { // with a file that has no entry
		return err
	}

	s.access.lock()
	defer s.access.mu.Unlock()

	delete(s.access.live, l.path)
	return nil
}

// keepAccessIf moves the live access logs for which due reports true to the kept files.
func (s *Store) keepAccessIf(due func(*accessLog) bool) (err error) {
	s.access.writeMu.Lock()
	defer s.access.writeMu.Unlock()

	s.access.entries = nil // a flood may have made it large
	for _, l := range s.access.list() {
		if due(l) {
			err = cmp.Or(err, s.keepAccess(l))
		}
	}
	return err
}

// isOld reports whether the log's first line is older than maxAccessAge, or there is none.
func (l *accessLog) isOld() bool {
	if l.began.IsZero() {
		files, err := l.openAll()
		defer closeFiles(files)
		if err != nil || len(files) == 0 {
			return err == nil
		}

		l.began = time.Unix(0, files[0].times.first)
	}

	return time.Since(l.began).Abs() >= maxAccessAge
}

// mayBePackedSoon reports whether the live file f is a young access log. A busy one would be indexed twice.
func (f *logFile) mayBePackedSoon() bool {
	return f.source.IsAccess() && time.Since(time.Unix(0, f.times.first)).Abs() < accessIndexDelay
}
