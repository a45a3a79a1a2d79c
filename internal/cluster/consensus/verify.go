package consensus

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"github.com/hashicorp/raft"
	berrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/durable/boltcheck"
)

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

	p, err := boltcheck.NewReader(f)
	if err == nil {
		err = s.verifyPages(p)
	}

	var damage *damageError
	if err != nil && !errors.As(err, &damage) {
		err = &damageError{fmt.Sprintf("the swarm's log %s", s.path), err}
	}

	return err
}

// ErrDamaged matches the error of [Open] when the log or the snapshots are unusable. That error names the damage.
var ErrDamaged = errors.New("the swarm's log is damaged")

// historyError makes an error about missing or unreadable entries match [ErrDamaged].
type historyError struct{ error }

func (historyError) Is(target error) bool { return target == ErrDamaged }

func (e historyError) Unwrap() error { return e.error }

// damageError names a damaged part of the log.
type damageError struct {
	what string
	err  error
}

func (d *damageError) Error() string { return d.what + " is damaged: " + d.err.Error() }

func (d *damageError) Unwrap() error { return d.err }

// Is makes the error match [ErrDamaged].
func (d *damageError) Is(target error) bool { return target == ErrDamaged }

// verifyPages checks the structure of every bucket and decrypts every sealed value.
func (s *logStore) verifyPages(p *boltcheck.Reader) error {
	buckets := map[string][]byte{}
	err := p.Walk(func(e boltcheck.Element) error {
		if !e.Bucket {
			return fmt.Errorf("its top-level key %q is not a bucket", e.Key)
		}

		buckets[string(e.Key)] = bytes.Clone(e.Value)
		return nil
	})
	if err != nil || len(buckets) == 0 { // no buckets after a crash between bbolt's first write and ours
		return err
	}

	// read walks one bucket and sets err. It does nothing after the first error.
	read := func(name []byte, fn func(k, v []byte) error) {
		if err == nil {
			err = p.WalkBucket(buckets[string(name)], func(e boltcheck.Element) error {
				if e.Bucket {
					return fmt.Errorf("it has a bucket %q in %q", e.Key, name)
				}

				return fn(e.Key, e.Value)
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

	return p.CheckFreeList()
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
