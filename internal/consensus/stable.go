package consensus

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"
)

// diskFullRetryInterval is how often Set retries while the disk is full.
const diskFullRetryInterval = time.Second

// Set stores a value of Raft's stable store, such as the term or the vote. It is sealed so that corruption is
// detected.
//
// On a full disk Set waits for space. Raft panics if it cannot store its term, which would take the node's agent down
// too. A manager that blocks here is merely unresponsive, and the others carry on without it.
func (s *logStore) Set(key, val []byte) error {
	err := s.putStable(key, val)
	for waits := 0; isDiskFull(err); waits++ {
		if waits%60 == 0 {
			s.log.Error("the disk is full: this manager takes no part in the swarm's decisions until there is room",
				"file", s.path, "error", err)
		}

		select {
		case <-time.After(diskFullRetryInterval):
		case <-s.closing:
			// Returning an error would make Raft panic during shutdown. Exiting the goroutine is safe, because Raft
			// tracks its goroutines with defer.
			runtime.Goexit()
		}

		err = s.putStable(key, val)
		if err == nil {
			s.log.Info("the disk has room again: this manager takes part in the swarm's decisions", "file", s.path)
		}
	}
	if err != nil {
		return fmt.Errorf("writing %q to %s: %w", key, s.path, err)
	}

	return nil
}

func (s *logStore) putStable(key, val []byte) error {
	return s.db.Update(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketStable).Put(key, s.sealBytes(val, stableBinding(key)))
	})
}

func isDiskFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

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

// verify checks an existing file completely before bbolt opens it.
func (s *logStore) verify() (err error) {
	f, err := os.Open(s.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close() // also releases the lock

	if fi, err := f.Stat(); err != nil || fi.Size() == 0 { // empty after a crash before the first write
		return err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); err != nil {
		return s.openError(berrors.ErrTimeout)
	}

	p, err := newPageReader(f)
	if err == nil {
		err = s.verifyPages(p)
	}

	var named *damageError
	if err != nil && !errors.As(err, &named) {
		err = &damageError{fmt.Sprintf("the swarm's log %s", s.path), err}
	}

	return err
}

// ErrDamaged matches the error of [Open] when the log or the snapshots are unusable. That error names the damage.
var ErrDamaged = errors.New("the swarm's log is damaged")

// historyError makes an error of checkHistory match [ErrDamaged].
type historyError struct{ error }

func (historyError) Is(target error) bool { return target == ErrDamaged }
func (e historyError) Unwrap() error      { return e.error }

// damageError names a damaged part of the log.
type damageError struct {
	what string
	err  error
}

func (d *damageError) Error() string { return d.what + " is damaged: " + d.err.Error() }
func (d *damageError) Unwrap() error { return d.err }

// Is makes the error match [ErrDamaged].
func (d *damageError) Is(target error) bool { return target == ErrDamaged }

func (s *logStore) verifyPages(p *pageReader) error {
	buckets := map[string][]byte{}
	err := p.walk(p.root, func(e leafElement) error {
		if !e.bucket {
			return fmt.Errorf("it has %q beside its buckets", e.key)
		}

		buckets[string(e.key)] = bytes.Clone(e.value)
		return nil
	})
	if err != nil || len(buckets) == 0 { // no buckets after a crash between bbolt's first write and ours
		return err
	}

	read := func(name []byte, fn func(k, v []byte) error) {
		if err == nil {
			err = p.walkBucket(buckets[string(name)], func(e leafElement) error {
				if e.bucket {
					return fmt.Errorf("it has a bucket %q in %q", e.key, name)
				}

				return fn(e.key, e.value)
			})
		}
	}
	checked := false
	read(bucketMeta, func(_, v []byte) error {
		checked = true
		return s.verifyKey(v)
	})
	if err == nil && !checked {
		err = errors.New("its key check is missing")
	}

	read(bucketEpochs, s.addEpoch)
	read(bucketStable, func(k, v []byte) error {
		_, err := s.openStable(k, v)
		return err
	})

	var prev uint64
	var l raft.Log
	read(bucketLog, func(k, v []byte) error {
		if len(k) != 8 {
			return fmt.Errorf("it has an entry under %q", k)
		}

		i := binary.BigEndian.Uint64(k)
		if prev != 0 && i != prev+1 {
			return fmt.Errorf("entry %d is missing", prev+1)
		}

		prev = i
		return s.openEntry(i, v, &l)
	})
	if err != nil {
		return err
	}

	return p.checkFreeList()
}

// verifyKey checks that the file was written with s.key.
func (s *logStore) verifyKey(check []byte) error {
	if len(check) != saltSize+tagSize {
		return errors.New("its key check is truncated")
	}

	want, err := newKeyCheck(s.key, check[:saltSize])
	if err != nil {
		return err
	}
	if !bytes.Equal(want, check) {
		return fmt.Errorf("its key check failed: was it written with another key?")
	}

	return nil
}
