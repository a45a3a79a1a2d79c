// Package logstore keeps the logs of swarm tasks beyond their containers, and searches them.
//
// A log file is live while it is in its container's directory, where the shim writes it. It is kept once the
// store has moved it into its own directory: after rotation has dropped it, or when the container is removed. In the
// background the store indexes both kinds, packs kept files into compressed pieces, and deletes what is over its
// limits. A search waits for none of that.
//
// The names of kept files are the only catalog, so keeping a log takes a rename and no sync:
//
//	v1/SERVICE@STACK/SLOT.TASK.ID.OFFSET.FIRST.LAST.log[.gz]
//	index/ID.OFFSET[.gz].idx
//
// The fields are those of [logFile].
//
// The store also holds the edge's access log, as one more log of each service. It writes the live file itself:
//
//	access/SERVICE@STACK/access.log
package logstore

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/engine/containerd/logs"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/logquery"
)

// The labels of a task's container; see package agent.
const (
	labelTaskName = "com.docker.swarm.task.name"
	labelService  = "com.docker.swarm.service.name"
	labelStack    = "com.docker.stack.namespace"
	labelKeep     = "shoal.logs.keep"
)

// Limits bounds the kept logs. If Bytes or Age is zero, nothing is kept.
type Limits struct {
	Bytes int64 // on the disk, with indexes
	Age   time.Duration
	// LiveBytes bounds the logs of all containers without max-size, tasks or not. Zero means no limit.
	LiveBytes int64
}

// Store holds one node's kept logs. It is safe for concurrent use.
type Store struct {
	keptDir    string
	indexDir   string
	limits     Limits
	containers func() []*ledger.Container
	access     accessLogs
	log        *slog.Logger

	// Tests lower these.
	pieceSize  int64
	searchTime time.Duration

	searches chan struct{} // semaphore
	arrivals atomic.Int64  // bytes that have been kept since the start

	// dirMu keeps a service's directory from being removed just before a file arrives.
	dirMu sync.Mutex
	// listMu keeps a listing from missing both a new piece and the file that it replaces.
	listMu sync.RWMutex
	// upkeepMu is held while files are packed, indexed or deleted.
	upkeepMu sync.Mutex
}

// New returns the store in dir. containers lists the engine's containers. The caller must call [Store.Run].
func New(dir string, limits Limits, containers func() []*ledger.Container, log *slog.Logger) *Store {
	return &Store{
		keptDir:    filepath.Join(dir, "v1"),
		indexDir:   filepath.Join(dir, "index"),
		limits:     limits,
		containers: containers,
		access:     accessLogs{dir: filepath.Join(dir, "access")},
		log:        log,
		pieceSize:  pieceSize,
		searchTime: searchTime,
		searches:   make(chan struct{}, maxSearches),
	}
}

// liveLog is the log of a task whose container exists, or the newest part of an access log.
type liveLog struct {
	source logquery.Source
	path   string
	keep   bool
}

// logOf returns c's log, or false if c is not a task or its log cannot be read.
func (s *Store) logOf(c *ledger.Container) (liveLog, bool) {
	if !ledger.IsTask(c.Config) || logs.CheckReadable(c.HostConfig.LogConfig) != nil {
		return liveLog{}, false
	}

	labels := c.Config.Labels
	source := logquery.Source{Stack: labels[labelStack], Service: labels[labelService]}
	name := strings.TrimPrefix(labels[labelTaskName], source.Service+".")
	name = strings.Replace(name, "pre-start.", "pre-start-", 1) // a step's number is part of its slot
	source.Slot, source.TaskID, _ = strings.Cut(name, ".")
	if source.TaskID == "" || source.IsAccess() || strings.ContainsAny(source.Slot+source.TaskID, "./") {
		return liveLog{}, false // anyone can set labels
	}

	wanted, err := strconv.ParseBool(labels[labelKeep])
	keep := (wanted || err != nil) && s.limits.Bytes > 0 && s.limits.Age > 0
	return liveLog{source: source, path: c.LogPath(), keep: keep}, true
}

// liveLogs returns the live logs that q selects.
func (s *Store) liveLogs(q *logquery.Query) []liveLog {
	var all []liveLog
	for _, c := range s.containers() {
		if l, ok := s.logOf(c); ok && q.SelectsTask(l.source) {
			all = append(all, l)
		}
	}

	for _, l := range s.access.list() {
		if q.SelectsTask(l.source) {
			all = append(all, l.liveLog)
		}
	}

	return all
}

// Keeps reports whether the store wants the files that rotation drops from c's log.
func (s *Store) Keeps(c *ledger.Container) bool {
	l, _ := s.logOf(c)
	return l.keep
}

// Keep takes over the log of a container that has exited and is being removed. It only logs a failure, because a
// removal must work on a full disk.
func (s *Store) Keep(c *ledger.Container) {
	l, _ := s.logOf(c)
	if !l.keep {
		return
	}

	files, err := l.openAll()
	if err := errors.Join(err, s.keepFiles(files)); err != nil {
		s.log.Warn("cannot keep the log of a task", "task", l.source.TaskID, "error", err)
	}
}

// keepFiles moves live files that the shim has finished into the store, and closes them.
func (s *Store) keepFiles(files []*logFile) error {
	defer closeFiles(files)

	s.dirMu.Lock()
	defer s.dirMu.Unlock()

	for _, f := range files {
		path := s.keptPath(f)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		if err := ignoreMissing(os.Rename(f.path, path)); err != nil {
			return err
		}

		s.arrivals.Add(max(f.size, diskBlock))
	}

	return nil
}

// Forget deletes the kept logs of the tasks that q selects, and the whole of such access logs.
func (s *Store) Forget(ctx context.Context, q *logquery.Query) (logquery.Forgotten, error) {
	s.upkeepMu.Lock()
	defer s.upkeepMu.Unlock()

	var result logquery.Forgotten
	if err := s.keepAccessIf(func(l *accessLog) bool { return q.SelectsTask(l.source) }); err != nil {
		return result, err
	}

	for _, l := range s.liveLogs(q) {
		if l.source.IsAccess() { // begun just now
			continue
		}

		result.Containers++
		if err := s.collectSpool(l); err != nil {
			return result, err
		}
	}

	files, err := s.listKept(q)
	if err != nil {
		return result, err
	}

	for _, f := range files {
		if ctx.Err() != nil {
			return result, context.Cause(ctx)
		}

		s.measure(f)
		if err := s.remove(f); err != nil {
			return result, err
		}

		result.Bytes += f.diskBytes
	}

	return result, s.removeUnnamedPiece()
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	return err
}
