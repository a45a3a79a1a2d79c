package consensus

import (
	"errors"
	"os"
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// failureMemory is how long a failed write counts although later writes succeed. On a full disk, the small writes of
// an election still fit into the file's free pages.
const failureMemory = 10 * time.Second

// writeFailure is a write that the disk has refused.
type writeFailure struct {
	err      error
	at       time.Time
	isLatest bool // no write has succeeded since
}

// update runs a transaction, and remembers the outcome for [Consensus.WriteFailure].
func (s *logStore) update(write func(*bbolt.Tx) error) error {
	err := s.db.Update(write)
	if err != nil {
		s.failure.Store(&writeFailure{err: err, at: time.Now(), isLatest: true})
	} else if f := s.failure.Load(); f != nil && f.isLatest {
		s.failure.CompareAndSwap(f, &writeFailure{err: f.err, at: f.at})
	}
	return err
}

// WriteFailure returns why this manager cannot write its log, or nil. A failure ends when a write has succeeded and
// none has failed for ten seconds.
func (c *Consensus) WriteFailure() error {
	f := c.logs.failure.Load()
	if f != nil && (f.isLatest || time.Since(f.at) < failureMemory) {
		return f.err
	}
	return nil
}

// preallocate allocates disk blocks for the next bytes by which the log will grow. They belong to the log's file, so
// a program that keeps filling the disk cannot take them, as it would take the space of a deleted file.
func (s *logStore) preallocate(bytes int64) error {
	if bytes == 0 {
		return nil
	}

	f, err := os.OpenFile(s.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}

	err = s.db.View(func(tx *bbolt.Tx) error {
		return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, tx.Size(), bytes)
	})
	return errors.Join(err, f.Close())
}

// checkCreatable returns an error if no file can be created in dir.
func checkCreatable(dir string) error {
	f, err := os.CreateTemp(dir, "probe")
	if err != nil {
		return err
	}
	defer f.Close()

	return os.Remove(f.Name())
}
