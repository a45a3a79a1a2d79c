package accesslog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"slices"
	"strings"
	"time"
)

const (
	// maxBatchBytes allows for a full buffer, and a notice of dropped records for each of 10,000 services.
	maxBatchBytes = 8 * bufferBytes
	// maxUnwritten limits the services whose lost lines are counted.
	maxUnwritten = 10_000
	// warnInterval is how often a failure of the store is logged at most.
	warnInterval = 10 * time.Minute
)

var errMalformed = errors.New("the edge sent a malformed record")

// Store keeps access logs; see package logstore.
type Store interface {
	// AppendAccess adds lines, each with its time and its newline, to a service's log. A line is valid until the next
	// one. After an error, the log has none of them.
	AppendAccess(service, stack string, lines iter.Seq2[time.Time, []byte]) error
}

// receiver writes batches to a store.
type receiver struct {
	store Store
	log   *slog.Logger

	unwritten map[source]int64 // the lines that the store has refused since it last took one
	warned    time.Time
	line      []byte
}

// Receive writes the batches that [Buffer.Send] sends to the store, until r ends. The edge faces the internet, so
// nothing that it sends is trusted.
func Receive(r io.Reader, store Store, log *slog.Logger) error {
	rc := &receiver{store: store, log: log, unwritten: map[source]int64{}}
	var batch []byte
	for {
		var header [headerBytes]byte
		if _, err := io.ReadFull(r, header[:]); err != nil {
			return ignoreEnd(err)
		}

		size := binary.LittleEndian.Uint32(header[:])
		if size > maxBatchBytes {
			return fmt.Errorf("the edge sent a batch of %d bytes", size)
		}

		batch = slices.Grow(batch[:0], int(size))[:size]
		if _, err := io.ReadFull(r, batch); err != nil {
			return ignoreEnd(err)
		}
		if err := rc.writeBatch(string(batch)); err != nil {
			return err
		}
	}
}

// ignoreEnd drops the error of a stream that has ended. The edge sends a partial batch again.
func ignoreEnd(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}

func (rc *receiver) writeBatch(batch string) error {
	bySource := map[source][]string{}
	for batch != "" {
		var r Record
		encoded, rest, ok := cutField(batch)
		if !ok || !r.decode(encoded) {
			return errMalformed
		}

		from := source{r.Service, r.Stack}
		bySource[from] = append(bySource[from], encoded)
		batch = rest
	}

	for from, records := range bySource {
		rc.writeRecords(from, records)
	}
	return nil
}

// writeRecords writes one service's well-formed records, after a line about those that the store has refused.
func (rc *receiver) writeRecords(from source, records []string) {
	err := rc.store.AppendAccess(from.service, from.stack, func(yield func(time.Time, []byte) bool) {
		var r Record
		for i, encoded := range records {
			r.decode(encoded)
			if lost := rc.unwritten[from]; i == 0 && lost > 0 && !yield(r.End, appendDropped(nil, lost, causeDisk)) {
				return
			}

			rc.line = r.appendLine(rc.line[:0])
			if !yield(r.End, rc.line) {
				return
			}
		}
	})
	if err == nil {
		delete(rc.unwritten, from)
		return
	}

	if time.Since(rc.warned) >= warnInterval {
		rc.warned = time.Now()
		rc.log.Warn("cannot write the access log", "service", from.service, "error", err)
	}
	rc.countUnwritten(from, records)
}

func (rc *receiver) countUnwritten(from source, records []string) {
	if rc.unwritten[from] == 0 && len(rc.unwritten) >= maxUnwritten {
		return
	}

	var lost int64
	for _, encoded := range records {
		var r Record
		r.decode(encoded)
		lost += max(r.Dropped, 1)
	}

	// The names are parts of the batch, which must not stay in memory.
	rc.unwritten[source{strings.Clone(from.service), strings.Clone(from.stack)}] += lost
}
