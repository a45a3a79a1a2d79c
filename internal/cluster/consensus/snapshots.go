package consensus

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/lib/durable"
)

// A sealed snapshot consists of a magic string, a salt, and chunks of chunkSize bytes, each sealed with its number as
// the nonce. The last chunk may be short or empty, and is marked so that truncation is detected. The snapshot's index
// and term are the associated data.
const (
	snapshotMagic   = "SHOALSN1"
	purposeSnapshot = "shoal snapshot 1"
	chunkSize       = 64 << 10
	minRetained     = 2 // the newest snapshot, and a fallback in case it is damaged

	chunkMore = 0
	chunkLast = 1
)

// snapshotStore adds sealing to Raft's file snapshot store, which provides atomic writes and checksums. The members
// and their addresses (meta.json) are not sealed.
type snapshotStore struct {
	inner  atomic.Pointer[raft.FileSnapshotStore]
	parent string // the Raft directory, which contains dir
	dir    string
	key    []byte
	log    hclog.Logger

	keepMu sync.Mutex
	keep   int // snapshots to retain; guarded by keepMu
}

var _ raft.SnapshotStore = (*snapshotStore)(nil)

func openSnapshots(dir string, key []byte, log hclog.Logger) (*snapshotStore, error) {
	// This also syncs the directory entry of a new log file, which bbolt does not.
	if err := durable.MkdirAll(filepath.Join(dir, "snapshots"), 0o700); err != nil {
		return nil, fmt.Errorf("opening the snapshot directory: %w", err)
	}

	inner, err := raft.NewFileSnapshotStoreWithLogger(dir, minRetained, log)
	if err != nil {
		// Raft's error has lost its type, by which the daemon recognizes a full or read-only disk.
		err = cmp.Or(checkCreatable(dir), err)
		return nil, fmt.Errorf("opening the snapshot directory: %w", err)
	}

	s := &snapshotStore{
		parent: dir,
		dir:    filepath.Join(dir, "snapshots"),
		key:    key,
		log:    log,
		keep:   minRetained,
	}
	s.inner.Store(inner)

	// Raft neither lists nor removes the partial snapshots that a crash leaves behind.
	partial, err := filepath.Glob(filepath.Join(s.dir, "*.tmp"))
	if err != nil {
		return nil, err
	}

	for _, d := range partial {
		if err := os.RemoveAll(d); err != nil {
			return nil, err
		}
	}

	return s, nil
}

// Create starts a snapshot.
func (s *snapshotStore) Create(
	v raft.SnapshotVersion,
	index, term uint64,
	c raft.Configuration,
	cIndex uint64,
	t raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.inner.Load().Create(v, index, term, c, cIndex, t)
	if err != nil {
		return nil, err
	}

	w, err := newSealWriter(sink, s.key, snapshotBinding(index, term))
	if err != nil {
		return nil, errors.Join(err, sink.Cancel())
	}

	return &sealedSink{sink, w}, nil
}

// List returns the snapshots, newest first, with their plaintext sizes.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	metas, err := s.inner.Load().List()
	for _, m := range metas {
		m.Size = plainSize(m.Size)
	}
	return metas, err
}

// Open opens a snapshot. Damage may surface only as a read error.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m, rc, err := s.inner.Load().Open(id)
	if err != nil {
		return nil, nil, fmt.Errorf("snapshot %s in %s is damaged: %w", id, s.dir, err)
	}

	r, err := newSealReader(rc, s.key, snapshotBinding(m.Index, m.Term))
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("snapshot %s in %s is damaged: %w", id, s.dir, err), rc.Close())
	}

	m.Size = plainSize(m.Size)
	return m, sealedSource{&errorPrefixReader{r, "snapshot " + id + " in " + s.dir + " is damaged"}, rc}, nil
}

// verify reads a whole snapshot to detect damage.
func (s *snapshotStore) verify(id string) error {
	_, rc, err := s.Open(id)
	if err != nil {
		return err
	}

	_, err = io.Copy(io.Discard, rc)
	return errors.Join(err, rc.Close())
}

// snapshotBinding returns a snapshot's associated data.
func snapshotBinding(index, term uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, index), term)
}

// plainSize converts the size of a sealed file to that of its plaintext.
func plainSize(sealed int64) int64 {
	n := sealed - int64(len(snapshotMagic)+saltSize)
	chunks := (n + chunkSize + tagSize - 1) / (chunkSize + tagSize)
	return max(0, n-chunks*tagSize)
}

// sealedSink seals a snapshot as it is written.
type sealedSink struct {
	raft.SnapshotSink
	sealer *sealWriter
}

func (s *sealedSink) Write(p []byte) (int, error) { return s.sealer.Write(p) }

func (s *sealedSink) Close() error {
	if err := s.sealer.Close(); err != nil {
		return errors.Join(err, s.SnapshotSink.Cancel())
	}
	return s.SnapshotSink.Close()
}

// sealedSource reads a snapshot's plaintext and closes the underlying file.
type sealedSource struct {
	io.Reader
	io.Closer
}

// errorPrefixReader adds a prefix to read errors.
type errorPrefixReader struct {
	src    io.Reader
	prefix string
}

func (r *errorPrefixReader) Read(p []byte) (int, error) {
	n, err := r.src.Read(p)
	if err != nil && err != io.EOF {
		err = fmt.Errorf("%s: %w", r.prefix, err)
	}
	return n, err
}

// sealWriter seals a stream, buffering one chunk at a time.
type sealWriter struct {
	dst     io.Writer
	aead    cipher.AEAD
	binding []byte
	chunk   uint64
	buf     []byte
	out     []byte
}

func newSealWriter(w io.Writer, key, binding []byte) (*sealWriter, error) {
	salt := make([]byte, saltSize)
	if _, err := rand.Read(salt); err != nil {
		return nil, err
	}

	aead, err := deriveAEAD(key, salt, purposeSnapshot)
	if err != nil {
		return nil, err
	}
	if _, err := w.Write(append([]byte(snapshotMagic), salt...)); err != nil {
		return nil, err
	}

	return &sealWriter{
		dst:     w,
		aead:    aead,
		binding: binding,
		buf:     make([]byte, 0, chunkSize),
	}, nil
}

func (s *sealWriter) Write(p []byte) (n int, err error) {
	for len(p) > 0 {
		if len(s.buf) == chunkSize { // more data follows, so this chunk is not the last
			if err := s.flush(chunkMore); err != nil {
				return n, err
			}
		}

		k := min(len(p), chunkSize-len(s.buf))
		s.buf = append(s.buf, p[:k]...)
		n += k
		p = p[k:]
	}

	return n, nil
}

func (s *sealWriter) flush(kind byte) error {
	s.out = s.aead.Seal(s.out[:0], nonce(kind, s.chunk), s.buf, s.binding)
	s.chunk++
	s.buf = s.buf[:0]
	_, err := s.dst.Write(s.out)
	return err
}

// Close writes the last chunk.
func (s *sealWriter) Close() error { return s.flush(chunkLast) }

// sealReader reads the output of a sealWriter. It returns only authenticated data, and io.EOF only after the last
// chunk.
type sealReader struct {
	src     *bufio.Reader
	aead    cipher.AEAD
	binding []byte
	chunk   uint64
	in      []byte
	plain   []byte
	done    bool
	err     error
}

func newSealReader(r io.Reader, key, binding []byte) (*sealReader, error) {
	br := bufio.NewReaderSize(r, chunkSize)
	head := make([]byte, len(snapshotMagic)+saltSize)
	if _, err := io.ReadFull(br, head); err != nil {
		return nil, errors.New("its header is truncated")
	}
	if !bytes.HasPrefix(head, []byte(snapshotMagic)) {
		return nil, errors.New("it is not a snapshot of this version")
	}

	aead, err := deriveAEAD(key, head[len(snapshotMagic):], purposeSnapshot)
	if err != nil {
		return nil, err
	}

	return &sealReader{
		src:     br,
		aead:    aead,
		binding: binding,
		in:      make([]byte, chunkSize+tagSize),
	}, nil
}

func (s *sealReader) Read(p []byte) (int, error) {
	for len(s.plain) == 0 {
		if s.err != nil {
			return 0, s.err
		}
		if s.done {
			return 0, io.EOF
		}

		s.err = s.readChunk()
	}

	n := copy(p, s.plain)
	s.plain = s.plain[n:]
	return n, nil
}

func (s *sealReader) readChunk() error {
	k, err := io.ReadFull(s.src, s.in)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) {
		return err
	}

	kind := byte(chunkMore)
	if _, err := s.src.Peek(1); err != nil {
		if !errors.Is(err, io.EOF) {
			return err
		}

		kind = chunkLast
		s.done = true
	}

	// Decrypt in place. The previous chunk has been consumed.
	plain, err := s.aead.Open(s.in[:0], nonce(kind, s.chunk), s.in[:k], s.binding)
	if err != nil {
		if kind == chunkLast {
			return fmt.Errorf("it is truncated, its last part (%d) was modified, or the key is wrong", s.chunk)
		}

		return fmt.Errorf("part %d: %w", s.chunk, errSeal)
	}

	s.chunk++
	s.plain = plain
	return nil
}
