package store

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
)

// A backup consists of backupMagic, the output of [Snapshot.Persist], and the SHA-256 digest of both. It holds the
// swarm's keys and secrets but is not encrypted: it is needed when the manager that would hold the key is lost.
const backupMagic = "SHOALBK1"

// ErrInvalidBackup is wrapped by the error of [ReadBackup] when the input is not a complete, intact backup.
var ErrInvalidBackup = errors.New("not a usable backup")

// Backup writes the snapshot to w, for [ReadBackup]. It verifies its output by restoring it into a scratch store, and
// appends the digest that completes the backup only if every record came back unchanged.
func (s *Snapshot) Backup(w io.Writer) error {
	sum := sha256.New()
	pipeReader, pipeWriter := io.Pipe()
	restored := make(chan error, 1)
	scratch := New()
	go func() {
		err := scratch.Restore(pipeReader)
		pipeReader.CloseWithError(err) // after a successful restore the writer has nothing left to write
		restored <- err
	}()

	_, err := io.WriteString(io.MultiWriter(w, sum), backupMagic)
	if err == nil {
		err = s.Persist(io.MultiWriter(w, sum, pipeWriter))
	}

	pipeWriter.CloseWithError(io.ErrUnexpectedEOF)
	if restoreErr := <-restored; err == nil && restoreErr != nil {
		err = fmt.Errorf("reading the backup back: %w", restoreErr)
	}
	if err != nil {
		return err
	}

	restoredSum := sha256.New()
	if _, err := io.WriteString(restoredSum, backupMagic); err != nil {
		return err
	}
	if err := scratch.Snapshot().Persist(restoredSum); err != nil {
		return err
	}
	if !bytes.Equal(restoredSum.Sum(nil), sum.Sum(nil)) {
		return errors.New("the backup failed verification: the cluster state read back differs from what was written")
	}

	_, err = w.Write(sum.Sum(nil))
	return err
}

// ReadBackup reads a backup into a new store without a proposer. It returns [ErrInvalidBackup] for
// incomplete or corrupt input. Any other error comes from r.
func ReadBackup(r io.Reader) (*Store, error) {
	body := &digestReader{src: bufio.NewReaderSize(r, 64<<10), sum: sha256.New()}
	magic := make([]byte, len(backupMagic))
	if _, err := io.ReadFull(body, magic); err != nil || string(magic) != backupMagic {
		if err != nil && body.err != nil && !errors.Is(body.err, ErrInvalidBackup) {
			return nil, body.err
		}

		return nil, fmt.Errorf("%w: it has no Shoal backup header", ErrInvalidBackup)
	}

	s := New()
	err := s.Restore(body)
	if err == nil {
		_, err = io.Copy(io.Discard, body)
	}

	switch {
	case body.err != nil:
		return nil, body.err
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrInvalidBackup, err)
	case !bytes.Equal(body.trailer, body.sum.Sum(nil)):
		return nil, fmt.Errorf("%w: its digest does not match its content: it was modified", ErrInvalidBackup)
	case s.Index() == 0:
		return nil, fmt.Errorf("%w: it contains no swarm state", ErrInvalidBackup)
	}

	return s, nil
}

// digestReader reads and hashes a stream, holding back the digest at its end.
type digestReader struct {
	src     *bufio.Reader
	sum     hash.Hash
	trailer []byte
	err     error // a read error, or ErrInvalidBackup if the stream is truncated
}

func (d *digestReader) Read(p []byte) (int, error) {
	if d.err != nil {
		return 0, d.err
	}
	if d.trailer != nil {
		return 0, io.EOF
	}

	want := min(len(p), d.src.Size()-sha256.Size)
	ahead, err := d.src.Peek(want + sha256.Size)
	if err != nil && !errors.Is(err, io.EOF) {
		d.err = err
		return 0, err
	}

	if len(ahead) < sha256.Size {
		d.err = fmt.Errorf("%w: it is cut off", ErrInvalidBackup)
		return 0, d.err
	}

	n := copy(p, ahead[:len(ahead)-sha256.Size])
	if n == 0 && len(p) > 0 {
		d.trailer = bytes.Clone(ahead)
		return 0, io.EOF
	}

	d.sum.Write(p[:n])
	_, err = d.src.Discard(n)
	return n, err
}
