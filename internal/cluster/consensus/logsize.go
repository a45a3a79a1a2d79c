package consensus

import (
	"errors"
	"math"
	"os"

	"go.etcd.io/bbolt"

	"shoal.dev/shoal/internal/lib/durable"
)

const (
	// minShrinkBytes is the free space in the log's file from which rewriting it is worthwhile.
	minShrinkBytes = 16 << 20
	// shrinkTxBytes limits the memory that rewriting takes.
	shrinkTxBytes = 8 << 20
)

// countWithin returns how many of the newest entries fit into limit bytes: at least 1, and [math.MaxUint64] if all do.
func (s *logStore) countWithin(limit int64) (uint64, error) {
	count := uint64(math.MaxUint64)
	err := s.db.View(func(tx *bbolt.Tx) error {
		if tx.Size() <= limit {
			return nil
		}

		var seen uint64
		c := tx.Bucket(bucketLog).Cursor()
		for k, v := c.Last(); k != nil; k, v = c.Prev() {
			limit -= int64(len(v))
			if limit < 0 {
				count = max(seen, 1)
				break
			}

			seen++
		}

		return nil
	})

	return count, err
}

// shrink rewrites the file if most of it is free, since bbolt reuses space but never gives it back. If there is no
// room for the copy, the file stays as it is. Nothing else may use s meanwhile.
func (s *logStore) shrink() error {
	tmp := s.path + durable.TempSuffix
	if err := durable.Remove(tmp); err != nil { // left by a crash
		return err
	}

	info, err := os.Stat(s.path)
	if err != nil {
		return err
	}

	free := int64(s.db.Stats().FreeAlloc)
	if free < minShrinkBytes || free < info.Size()/2 {
		return nil
	}

	small, err := s.copyTo(tmp)
	if err != nil {
		s.log.Warn("cannot shrink the swarm's log", "file", s.path, "error", err)
		return durable.Remove(tmp)
	}

	large := s.db
	s.db = small
	return errors.Join(durable.Rename(tmp, s.path), large.Close())
}

// copyTo writes a copy of the log without its free space, and returns it open.
func (s *logStore) copyTo(path string) (*bbolt.DB, error) {
	db, err := openBolt(path)
	if err != nil {
		return nil, err
	}
	if err := bbolt.Compact(db, s.db, shrinkTxBytes); err != nil {
		return nil, errors.Join(err, db.Close())
	}

	return db, nil
}
