package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
)

// diskRetryInterval is how often Set retries while the disk refuses writes.
const diskRetryInterval = time.Second

// Set stores a value of Raft's stable store, such as the term or the vote. It is sealed so that corruption is
// detected.
//
// Set waits while the disk is full, read-only or failing. Raft panics if it cannot store its term, which would take the
// node's agent down too. A manager that blocks here is merely unresponsive, and the others carry on without it.
func (s *logStore) Set(key, val []byte) error {
	err := s.putStable(key, val)
	for waits := 0; err != nil && !errors.Is(err, berrors.ErrDatabaseNotOpen); waits++ {
		if waits%60 == 0 {
			s.log.Error("cannot write to the disk: this manager takes no part in the swarm's decisions until it can",
				"file", s.path, "error", err)
		}

		select {
		case <-time.After(diskRetryInterval):
		case <-s.closing:
			// Returning an error would make Raft panic during shutdown. Exiting the goroutine is safe, because Raft
			// tracks its goroutines with defer.
			runtime.Goexit()
		}

		err = s.putStable(key, val)
		if err == nil {
			s.log.Info("the disk works again: this manager takes part in the swarm's decisions", "file", s.path)
		}
	}
	if err != nil {
		return fmt.Errorf("writing %q to %s: %w", key, s.path, err)
	}

	return nil
}

func (s *logStore) putStable(key, val []byte) error {
	return s.update(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketStable).Put(key, s.sealBytes(val, stableBinding(key)))
	})
}

// Get returns a value of the stable store, or nil if it is not set.
func (s *logStore) Get(key []byte) (val []byte, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		v := tx.Bucket(bucketStable).Get(key)
		if v == nil {
			return nil
		}

		val, err = s.openStable(key, v)
		return err
	})

	return val, err
}

func (s *logStore) openStable(key, v []byte) ([]byte, error) {
	p, err := s.openBytes(v, stableBinding(key))
	if err != nil {
		return nil, &damageError{fmt.Sprintf("%q in the swarm's log %s", key, s.path), err}
	}
	return p, nil
}

// stableBinding returns the associated data of a stable store value. It is longer than an index, so the value cannot
// pass for an entry.
func stableBinding(key []byte) []byte { return append([]byte("stable value "), key...) }

// SetUint64 stores a number.
func (s *logStore) SetUint64(key []byte, val uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, val))
}

// GetUint64 returns a stored number, or 0 if it is not set.
func (s *logStore) GetUint64(key []byte) (uint64, error) {
	v, err := s.Get(key)
	switch {
	case err != nil:
		return 0, err
	case v == nil:
		return 0, nil
	case len(v) != 8:
		return 0, fmt.Errorf("%q in the swarm's log %s is damaged: it has %d bytes", key, s.path, len(v))
	}

	return binary.BigEndian.Uint64(v), nil
}
