package logstore

import (
	"cmp"
	"container/heap"
	"context"
	"errors"
	"io/fs"
	"math"
	"time"

	"shoal.dev/shoal/internal/lib/logquery"
)

const (
	// maxSearches is how many searches run at a time, on one core each.
	maxSearches = 2
	// searchTime is how long a search waits and reads before it returns a short page.
	searchTime = 3 * time.Second
)

// Search returns the newest matches that are older than before, at most limit, which must be positive. If a file
// cannot be read, it returns the matches in the others together with the error.
func (s *Store) Search(
	ctx context.Context,
	q *logquery.Query,
	before logquery.Cursor,
	limit int,
) (logquery.Page, error) {
	deadline := time.Now().Add(s.searchTime)
	select {
	case s.searches <- struct{}{}:
		defer func() { <-s.searches }()
	case <-ctx.Done():
		return logquery.Page{}, context.Cause(ctx)
	}

	if before.IsZero() {
		before.Time = math.MaxInt64
	}

	run := &search{
		scanner: s.newScanner(q),
		times:   timeRange{q.Since, min(q.Until, before.Time)},
		before:  before,
		limit:   limit,
		unread:  map[*logFile]int{},
	}
	defer run.close()

	files, err := s.listAll(q)
	for _, f := range files {
		run.queueFile(f)
	}

	err = cmp.Or(err, run.readUntil(ctx, deadline))
	return run.page, err
}

// search reads blocks in the order of their newest lines, until none that is left could change the page. So it does
// not depend on the order of the lines in a log.
type search struct {
	*scanner
	times  timeRange
	before logquery.Cursor
	limit  int

	queue  stepQueue
	unread map[*logFile]int // queued steps; a file is closed after its last
	page   logquery.Page
}

// step is a block to read or, without one, a file to divide into blocks.
type step struct {
	newest int64 // no line in it is newer
	file   *logFile
	block  *block
}

func (s *search) push(st step) {
	s.unread[st.file]++
	heap.Push(&s.queue, st)
}

func (s *search) queueFile(f *logFile) {
	switch {
	case f.handle != nil: // live, so its index knows the times better
		s.push(step{newest: math.MaxInt64, file: f})
	case f.times.overlaps(s.times):
		s.push(step{newest: f.times.last, file: f})
	}
}

func (s *search) close() {
	for f := range s.unread {
		f.close()
	}
}

// readUntil fills the page, and returns the first error.
func (s *search) readUntil(ctx context.Context, deadline time.Time) error {
	var failure error
	for len(s.queue) > 0 && s.queue[0].newest >= s.page.Before.Time {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		// Stop only where the cursor has moved, or the next page would do the same work again.
		next := heap.Pop(&s.queue).(step)
		if next.newest < s.times.last-1 && !time.Now().Before(deadline) {
			s.page.Merge(logquery.Page{Before: logquery.Cursor{Time: next.newest + 1}}, s.limit)
			break
		}

		if next.block == nil {
			failure = cmp.Or(failure, s.queueBlocks(next.file))
		} else {
			_, err := s.scan(ctx, next.file, *next.block, s.wants, s.addLines)
			failure = cmp.Or(failure, err)
		}

		s.unread[next.file]--
		if s.unread[next.file] == 0 {
			next.file.close()
		}
	}

	return failure
}

func (s *search) wants(c logquery.Cursor) bool {
	return s.times.overlaps(timeRange{c.Time, c.Time}) && c.Compare(s.before) < 0 && c.Compare(s.page.Before) > 0
}

func (s *search) addLines(lines []logquery.Line) { s.page.Merge(logquery.Page{Lines: lines}, s.limit) }

func (s *search) queueBlocks(f *logFile) error {
	err := f.open()
	if errors.Is(err, fs.ErrNotExist) && !f.compressed {
		return s.queuePieces(f)
	}
	if err != nil {
		return ignoreMissing(err)
	}

	blocks, err := s.findBlocks(f, s.times)
	for _, b := range blocks {
		s.push(step{b.times.last, f, &b})
	}

	return err
}

// queuePieces queues the pieces that have replaced f since it was listed.
func (s *search) queuePieces(f *logFile) error {
	files, err := s.store.listKept(s.query)
	for _, piece := range files {
		if piece.id == f.id && piece.compressed && piece.offset < f.packedFrom {
			s.queueFile(piece)
		}
	}

	return err
}

// stepQueue is a heap with the newest step on top.
type stepQueue []step

func (q stepQueue) Len() int           { return len(q) }
func (q stepQueue) Less(i, j int) bool { return q[i].newest > q[j].newest }
func (q stepQueue) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }
func (q *stepQueue) Push(x any)        { *q = append(*q, x.(step)) }
func (q *stepQueue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}
