package consensus

import (
	"bytes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
)

// The file's buckets. An entry is stored under its index (8 bytes, big-endian) as follows, with sizes in bytes:
//
//	plain:  epoch (4), nonce counter (8)
//	sealed: type (1), term (8), time (8+4), length of extensions (4), extensions, data
//
// The index is the associated data, so a misplaced entry is detected. An epoch here is one run of the daemon,
// unrelated to the swarm's epoch; its salt is in bucketEpochs. The term and vote in bucketStable are sealed likewise.
var (
	bucketLog    = []byte("log")
	bucketStable = []byte("stable")
	bucketEpochs = []byte("epochs")
	bucketMeta   = []byte("meta")
	keyCheck     = []byte("check")
)

const (
	// The purposes for [deriveAEAD]. They are part of the file format.
	purposeLog   = "shoal log 1"
	purposeCheck = "shoal log check 1"

	// The sizes of an entry's plain prefix and sealed header, as laid out above.
	sealPrefixSize  = 4 + 8
	entryHeaderSize = 1 + 8 + 8 + 4 + 4

	// deleteBatchSize is how many entries one transaction deletes. Appends block meanwhile, for about 10 ms.
	deleteBatchSize = 2000
	// maxRecentEntries and maxRecentBytes limit the cache of the newest entries, which serves up-to-date followers.
	maxRecentEntries = 512
	maxRecentBytes   = 4 << 20

	// lockTimeout limits the wait for bbolt's file lock.
	lockTimeout = 2 * time.Second
)

// logStore implements Raft's log store and stable store in one bbolt file. Every write is durable when it returns.
type logStore struct {
	db        *bbolt.DB
	path      string
	key       []byte
	epoch     uint32
	aead      cipher.AEAD // of the current epoch
	lastNonce atomic.Uint64
	log       *slog.Logger
	// closing is closed to abort writes that are waiting for disk space.
	closing chan struct{}
	// onStore, if set, receives the last index after each append. It must not block.
	onStore func(last uint64)
	failure atomic.Pointer[writeFailure] // the latest, or nil

	mu          sync.RWMutex
	first, last uint64
	recent      []*raft.Log // contiguous, up to last
	recentSize  int

	// ciphers holds the cipher of each epoch. It is read-only after openLogStore.
	ciphers map[uint32]cipher.AEAD
}

var (
	_ raft.LogStore          = (*logStore)(nil)
	_ raft.StableStore       = (*logStore)(nil)
	_ raft.MonotonicLogStore = (*logStore)(nil)
)

// openLogStore opens or creates the file. It verifies all of an existing file, which snapshots keep small, and
// reports the first damage it finds.
func openLogStore(path string, key []byte) (*logStore, error) {
	s := newLogStore(path, key)
	if err := s.verify(); err != nil {
		return nil, err
	}

	// The log works without this, and the next start tries again. A full disk has no room for the copy.
	_ = disableCopyOnWrite(path)

	var err error
	s.db, err = openBolt(path)
	if err != nil {
		return nil, s.openError(err)
	}
	if err := s.startEpoch(); err != nil {
		return nil, errors.Join(err, s.db.Close())
	}

	return s, nil
}

// readLogStore is like openLogStore for an existing file, but never writes to the disk.
func readLogStore(path string, key []byte) (*logStore, error) {
	s := newLogStore(path, key)
	if err := s.verify(); err != nil {
		return nil, err
	}
	if len(s.ciphers) == 0 {
		return nil, fmt.Errorf("the swarm's log %s is empty: it was lost or emptied", path)
	}

	var err error
	s.db, err = bbolt.Open(path, 0o600, &bbolt.Options{Timeout: lockTimeout, ReadOnly: true})
	if err != nil {
		return nil, s.openError(err)
	}
	if err := s.db.View(s.loadIndexes); err != nil {
		return nil, errors.Join(err, s.db.Close())
	}

	return s, nil
}

func newLogStore(path string, key []byte) *logStore {
	return &logStore{
		path:    path,
		key:     key,
		ciphers: map[uint32]cipher.AEAD{},
		log:     slog.New(slog.DiscardHandler),
		closing: make(chan struct{}),
	}
}

// loadIndexes sets the log's first and last index.
func (s *logStore) loadIndexes(tx *bbolt.Tx) error {
	entries := tx.Bucket(bucketLog)
	if entries == nil {
		return s.openError(berrors.ErrBucketNotFound)
	}

	c := entries.Cursor()
	if k, _ := c.First(); k != nil {
		s.first = binary.BigEndian.Uint64(k)
	}
	if k, _ := c.Last(); k != nil {
		s.last = binary.BigEndian.Uint64(k)
	}
	return nil
}

func openBolt(path string) (*bbolt.DB, error) {
	return bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout:         lockTimeout,
		NoFreelistSync:  true,
		FreelistType:    bbolt.FreelistMapType,
		InitialMmapSize: 32 << 20,
	})
}

func (s *logStore) openError(err error) error {
	if errors.Is(err, berrors.ErrTimeout) {
		return fmt.Errorf("the swarm's log %s is in use by another process", s.path)
	}
	return fmt.Errorf("opening the swarm's log %s: %w", s.path, err)
}

// startEpoch creates any missing buckets, starts a new epoch and loads the log's first and last index.
func (s *logStore) startEpoch() error {
	salt := make([]byte, saltSize)
	if _, err := rand.Read(salt); err != nil {
		return err
	}

	return s.db.Update(func(tx *bbolt.Tx) error {
		for _, b := range [][]byte{bucketLog, bucketStable, bucketEpochs, bucketMeta} {
			if _, err := tx.CreateBucketIfNotExists(b); err != nil {
				return err
			}
		}

		epochs := tx.Bucket(bucketEpochs)
		if k, _ := epochs.Cursor().Last(); len(k) == 4 {
			s.epoch = binary.BigEndian.Uint32(k)
		}

		s.epoch++
		id := binary.BigEndian.AppendUint32(nil, s.epoch)
		if err := errors.Join(s.addEpoch(id, salt), epochs.Put(id, salt)); err != nil {
			return err
		}

		s.aead = s.ciphers[s.epoch]
		if err := s.loadIndexes(tx); err != nil {
			return err
		}

		check, err := newKeyCheck(s.key, salt)
		if err != nil {
			return err
		}

		return tx.Bucket(bucketMeta).Put(keyCheck, check)
	})
}

// newKeyCheck returns a value that is stored to distinguish a wrong key from a damaged file.
func newKeyCheck(key, salt []byte) ([]byte, error) {
	a, err := deriveAEAD(key, salt, purposeCheck)
	if err != nil {
		return nil, err
	}
	return a.Seal(bytes.Clone(salt), nonce(0, 0), nil, nil), nil
}

// Close closes the file.
func (s *logStore) Close() error { return s.db.Close() }

// IsMonotonic tells Raft that the log cannot have gaps.
func (s *logStore) IsMonotonic() bool { return true }

// FirstIndex returns the index of the oldest entry, or 0 if the log is empty.
func (s *logStore) FirstIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.first, nil
}

// LastIndex returns the index of the newest entry, or 0 if the log is empty.
func (s *logStore) LastIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.last, nil
}

// GetLog reads the entry at index into l. If the entry is damaged, the error names it.
func (s *logStore) GetLog(index uint64, l *raft.Log) error {
	if s.getRecent(index, l) {
		return nil
	}

	return s.db.View(func(tx *bbolt.Tx) error {
		v := tx.Bucket(bucketLog).Get(indexKey(index))
		if v == nil {
			return raft.ErrLogNotFound
		}

		return s.openEntry(index, v, l)
	})
}

func (s *logStore) getRecent(index uint64, l *raft.Log) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()

	if len(s.recent) == 0 || index < s.recent[0].Index || index > s.last {
		return false
	}

	*l = *s.recent[index-s.recent[0].Index]
	return true
}

// StoreLog stores one entry.
func (s *logStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs durably stores consecutive entries, replacing all existing ones from the first new index on. If they
// would leave a gap, they replace the whole log: that happens after a snapshot, which supersedes the old entries. On
// error the log is unchanged.
func (s *logStore) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}

	s.mu.RLock()
	last := s.last
	s.mu.RUnlock()

	first := logs[0].Index
	gap := last != 0 && first > last+1
	err := s.update(func(tx *bbolt.Tx) error {
		if gap {
			if err := tx.DeleteBucket(bucketLog); err != nil {
				return err
			}
			if _, err := tx.CreateBucket(bucketLog); err != nil {
				return err
			}
		}

		b := tx.Bucket(bucketLog)
		b.FillPercent = 0.95 // keys are appended in order
		if !gap && first <= last {
			if err := deleteEntries(b, first, last); err != nil {
				return err
			}
		}

		for i, l := range logs {
			if l.Index != first+uint64(i) {
				return fmt.Errorf("entry %d does not follow %d", l.Index, first+uint64(i)-1)
			}
			if err := b.Put(indexKey(l.Index), s.sealEntry(l)); err != nil {
				return err
			}
		}

		return nil
	})
	if err != nil {
		return fmt.Errorf("writing entries %d to %d to %s: %w", first, logs[len(logs)-1].Index, s.path, err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.first == 0 || gap || first < s.first {
		s.first = first
	}

	if first <= s.last {
		s.clearRecentLocked()
	}

	s.last = logs[len(logs)-1].Index
	s.cacheRecentLocked(logs)
	if s.onStore != nil {
		s.onStore(s.last)
	}
	return nil
}

// cacheRecentLocked adds logs to the cache and evicts the oldest entries over its limits.
func (s *logStore) cacheRecentLocked(logs []*raft.Log) {
	if n := len(s.recent); n > 0 && s.recent[n-1].Index+1 != logs[0].Index {
		s.clearRecentLocked()
	}

	for _, l := range logs {
		c := *l
		s.recent = append(s.recent, &c)
		s.recentSize += len(c.Data)
	}

	drop := 0
	for drop < len(s.recent) && (len(s.recent)-drop > maxRecentEntries || s.recentSize > maxRecentBytes) {
		s.recentSize -= len(s.recent[drop].Data)
		s.recent[drop] = nil
		drop++
	}

	s.recent = s.recent[drop:]
}

// dropRecentIfIdle empties the cache if the log still ends at the given index: followers that are up to date have those
// entries by now. It returns the index for the next call.
func (s *logStore) dropRecentIfIdle(lastSeen uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.last == lastSeen {
		s.clearRecentLocked()
	}
	return s.last
}

func (s *logStore) clearRecentLocked() { s.recent, s.recentSize = nil, 0 }

// DeleteRange deletes a prefix of the log, possibly all of it. A crash midway leaves no gap.
//
// Deleting a suffix is deferred to the StoreLogs call that replaces it. If that call fails on a full disk, Raft
// assumes it still has the old entries. Were they gone, it would wait for them forever or, as leader, append after a
// gap.
func (s *logStore) DeleteRange(low, high uint64) error {
	s.mu.Lock()
	first, last := s.first, s.last
	s.mu.Unlock()

	low, high = max(low, first), min(high, last)
	if first == 0 || low > high {
		return nil
	}

	if low != first {
		if high != last {
			return fmt.Errorf("deleting entries %d to %d from the middle of the log, which has %d to %d",
				low, high, first, last)
		}

		return nil
	}

	s.mu.Lock()
	s.clearRecentLocked()
	s.mu.Unlock()

	for low <= high {
		to := min(high, low+deleteBatchSize-1)
		err := s.db.Update(func(tx *bbolt.Tx) error { return deleteEntries(tx.Bucket(bucketLog), low, to) })
		if err != nil {
			return fmt.Errorf("deleting entries %d to %d from %s: %w", low, to, s.path, err)
		}

		s.mu.Lock()
		s.first = to + 1
		if to == s.last {
			s.first, s.last = 0, 0
		}
		s.mu.Unlock()

		low = to + 1
	}

	return nil
}

func deleteEntries(b *bbolt.Bucket, from, to uint64) error {
	c := b.Cursor()

	// Delete moves the cursor, so seek again each time.
	for k, _ := c.Seek(indexKey(from)); k != nil && binary.BigEndian.Uint64(k) <= to; k, _ = c.Seek(indexKey(from)) {
		if err := c.Delete(); err != nil {
			return err
		}
	}
	return nil
}

// sealEntry encodes and seals an entry.
func (s *logStore) sealEntry(l *raft.Log) []byte {
	plain := make([]byte, 0, entryHeaderSize+len(l.Extensions)+len(l.Data))
	plain = append(plain, byte(l.Type))
	plain = binary.BigEndian.AppendUint64(plain, l.Term)
	var sec int64
	var nsec int
	if !l.AppendedAt.IsZero() {
		sec, nsec = l.AppendedAt.Unix(), l.AppendedAt.Nanosecond()
	}

	plain = binary.BigEndian.AppendUint64(plain, uint64(sec))
	plain = binary.BigEndian.AppendUint32(plain, uint32(nsec))
	plain = binary.BigEndian.AppendUint32(plain, uint32(len(l.Extensions)))
	plain = append(append(plain, l.Extensions...), l.Data...)

	return s.sealBytes(plain, indexKey(l.Index))
}

// sealBytes seals a value. binding is the associated data, which ties the value to its place in the file.
func (s *logStore) sealBytes(plain, binding []byte) []byte {
	n := s.lastNonce.Add(1)
	out := make([]byte, 0, sealPrefixSize+len(plain)+tagSize)
	out = binary.BigEndian.AppendUint32(out, s.epoch)
	out = binary.BigEndian.AppendUint64(out, n)
	return s.aead.Seal(out, nonce(0, n), plain, binding)
}

// openBytes reverses sealBytes.
func (s *logStore) openBytes(v, binding []byte) ([]byte, error) {
	if len(v) < sealPrefixSize+tagSize {
		return nil, fmt.Errorf("it is truncated after %d bytes", len(v))
	}

	c := s.ciphers[binary.BigEndian.Uint32(v)]
	if c == nil {
		return nil, fmt.Errorf("its epoch %d is unknown", binary.BigEndian.Uint32(v))
	}

	p, err := c.Open(nil, nonce(0, binary.BigEndian.Uint64(v[4:])), v[sealPrefixSize:], binding)
	if err != nil {
		return nil, errSeal
	}

	return p, nil
}

// openEntry reverses sealEntry.
func (s *logStore) openEntry(index uint64, v []byte, l *raft.Log) error {
	plain, err := s.openBytes(v, indexKey(index))
	if err == nil && len(plain) < entryHeaderSize {
		err = fmt.Errorf("it has only %d bytes", len(plain))
	}

	var ext int
	if err == nil {
		ext = int(binary.BigEndian.Uint32(plain[21:]))
		if ext > len(plain)-entryHeaderSize {
			err = errors.New("its length is wrong")
		}
	}
	if err != nil {
		return &damageError{fmt.Sprintf("entry %d of the swarm's log %s", index, s.path), err}
	}

	*l = raft.Log{Index: index, Type: raft.LogType(plain[0]), Term: binary.BigEndian.Uint64(plain[1:])}
	sec := int64(binary.BigEndian.Uint64(plain[9:]))
	nsec := binary.BigEndian.Uint32(plain[17:])
	if sec != 0 || nsec != 0 {
		l.AppendedAt = time.Unix(sec, int64(nsec))
	}

	body := plain[entryHeaderSize:]
	if ext > 0 {
		l.Extensions = slices.Clip(body[:ext])
	}

	l.Data = body[ext:]
	return nil
}

// addEpoch derives the cipher of an epoch. It may be called only while the log is being opened.
func (s *logStore) addEpoch(k, salt []byte) error {
	if len(k) != 4 || len(salt) != saltSize {
		return fmt.Errorf("its epoch %x is wrong", k)
	}

	c, err := deriveAEAD(s.key, salt, purposeLog)
	if err != nil {
		return err
	}

	s.ciphers[binary.BigEndian.Uint32(k)] = c
	return nil
}

func indexKey(i uint64) []byte { return binary.BigEndian.AppendUint64(nil, i) }
