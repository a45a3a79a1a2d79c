package logstore

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"math"
	"slices"
	"time"

	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// followInterval is the pause between two passes over the logs.
	followInterval = 200 * time.Millisecond
	// followBatch is the number of lines from which a pass sends without waiting for its end.
	followBatch = 256
)

// Follow passes the matches from q.Since on to emit, including those of tasks that start later, until ctx is done or
// emit fails. After each pass over the logs it calls emit, even without lines, with the time at which the pass began;
// in other calls that time is zero.
func (s *Store) Follow(
	ctx context.Context,
	q *logquery.Query,
	emit func(lines []logquery.Line, through time.Time) error,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	f := s.newFollower(q, func(lines []logquery.Line, through time.Time) {
		if err := emit(lines, through); err != nil {
			cancel(err)
		}
	})
	for {
		if err := f.pass(ctx); err != nil {
			return err
		}

		if err := wait.Sleep(ctx, followInterval); err != nil {
			return err
		}
	}
}

// follower remembers how far it has read each file, wherever that file moves.
type follower struct {
	*scanner
	emit func([]logquery.Line, time.Time)

	// since applies to the first pass only. Whatever is written later is new, even if the clock was set back.
	since    int64
	arrivals int64                // Store.arrivals when kept files were last listed; -1 forces a listing
	states   map[string]logState  // by the live log's path
	progress map[string]*progress // by the file's ID
	batch    []logquery.Line
	flushed  time.Time
}

// progress is how much of an original file has been read.
type progress struct {
	offset   int64
	finished map[string]bool // the index names of its forms that were read and cannot grow
}

func (s *Store) newFollower(q *logquery.Query, emit func([]logquery.Line, time.Time)) *follower {
	return &follower{
		scanner:  s.newScanner(q),
		emit:     emit,
		since:    q.Since,
		arrivals: -1,
		flushed:  time.Now(),
		progress: map[string]*progress{},
	}
}

// pass emits what was written since the last pass.
func (w *follower) pass(ctx context.Context) error {
	start := time.Now()
	files, err := w.listChanged()
	defer closeFiles(files)
	if err != nil {
		return err
	}

	sortFiles(files)
	for _, f := range files {
		err := w.readNew(ctx, f)
		if errors.Is(err, fs.ErrNotExist) { // packed or deleted since the listing
			w.arrivals = -1
			return nil
		}
		if err != nil {
			return err
		}
	}

	w.since = 0
	w.flush(start)
	return nil
}

// listChanged returns the files that may have new lines. The caller must close them, also after an error.
func (w *follower) listChanged() ([]*logFile, error) {
	var changed []liveLog
	states := map[string]logState{}
	for _, l := range w.store.liveLogs(w.query) {
		states[l.path] = l.state()
		if states[l.path] != w.states[l.path] {
			changed = append(changed, l)
		}
	}

	w.states = states
	if arrivals := w.store.arrivals.Load(); arrivals != w.arrivals {
		w.arrivals = arrivals
		return w.listAgain()
	}

	var files []*logFile
	for _, l := range changed {
		live, err := l.openAll()
		files = append(files, live...)
		if err != nil {
			return files, err
		}
	}

	return files, nil
}

// listAgain returns the live files and the recent kept ones, and drops the progress of files that are gone.
func (w *follower) listAgain() ([]*logFile, error) {
	files, err := w.store.listAll(w.query)
	files = slices.DeleteFunc(files, func(f *logFile) bool { return f.handle == nil && f.times.last < w.query.Since })

	exists := map[string]bool{}
	for _, f := range files {
		exists[f.id] = true
	}

	maps.DeleteFunc(w.progress, func(id string, _ *progress) bool { return !exists[id] })
	return files, err
}

// readNew reads the unread part of f, and closes it.
func (w *follower) readNew(ctx context.Context, f *logFile) error {
	defer f.close()

	p := w.progress[f.id]
	if p == nil {
		p = &progress{finished: map[string]bool{}}
		w.progress[f.id] = p
	}
	if p.finished[f.indexName()] {
		return nil
	}

	since := w.since
	isKept := f.handle == nil
	if isKept {
		since = w.query.Since
	}

	blocks, err := w.unreadBlocks(f, p.offset, since)
	if err != nil {
		return err
	}

	wants := func(c logquery.Cursor) bool { return c.Offset >= p.offset && c.Time >= since }
	for _, b := range blocks {
		end, err := w.scan(ctx, f, b, wants, w.addLines)
		if err != nil {
			return err
		}

		p.offset = max(p.offset, end)
		if time.Since(w.flushed) > time.Second { // a long pass must not look like a dead node
			w.flush(time.Time{})
		}
	}

	p.finished[f.indexName()] = isKept || f.compressed
	return nil
}

// unreadBlocks opens f and returns the blocks that may have matches from an offset in the original and a time on.
func (w *follower) unreadBlocks(f *logFile, offset, since int64) ([]block, error) {
	if err := f.open(); err != nil {
		return nil, err
	}
	if offset > 0 && !f.compressed {
		return []block{{start: offset, end: max(offset, f.size), textStart: offset}}, nil
	}

	blocks, err := w.findBlocks(f, timeRange{since, math.MaxInt64})
	for len(blocks) > 1 && f.offset+blocks[1].textStart <= offset {
		blocks = blocks[1:]
	}

	return blocks, err
}

func (w *follower) addLines(lines []logquery.Line) {
	w.batch = append(w.batch, lines...)
	if len(w.batch) >= followBatch {
		w.flush(time.Time{})
	}
}

func (w *follower) flush(through time.Time) {
	slices.SortStableFunc(w.batch, func(a, b logquery.Line) int { return a.Time.Compare(b.Time) })
	w.emit(w.batch, through)
	w.batch = nil
	w.flushed = time.Now()
}
