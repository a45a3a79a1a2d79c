package shimdata

import (
	"errors"
	"os"
	"sync"
	"syscall"
	"time"
)

// Stdin is the writing end of the FIFO from which containerd copies a process's input.
//
// containerd opens the reading end in the background, possibly after a short input has ended. A plain FIFO would by
// then have dropped the data, and the open would wait forever for a writer.
type Stdin struct {
	writer *os.File
	reader *os.File // never read; keeps the data in the FIFO
	closed chan struct{}

	closeWriteOnce, closeOnce sync.Once
}

// CreateStdin opens the FIFO at path, creating it if necessary.
func CreateStdin(path string) (*Stdin, error) {
	if err := syscall.Mkfifo(path, 0o600); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, &os.PathError{Op: "mkfifo", Path: path, Err: err}
	}

	reader, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}

	writer, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		reader.Close()
		return nil, err
	}

	return &Stdin{writer: writer, reader: reader, closed: make(chan struct{})}, nil
}

// Write sends input to the process. It blocks while the FIFO is full.
func (s *Stdin) Write(b []byte) (int, error) { return s.writer.Write(b) }

// CloseWrite ends the input. Until Close, a reader gets the remaining data and then EOF, however late it comes.
func (s *Stdin) CloseWrite() {
	s.closeWriteOnce.Do(func() {
		s.writer.Close()
		go s.wakeReaders()
	})
}

// wakeReaders briefly opens the FIFO for writing, at growing intervals, to release a reader that waits in open(2).
func (s *Stdin) wakeReaders() {
	for pause := 10 * time.Millisecond; ; pause *= 2 {
		select {
		case <-s.closed:
			return
		case <-time.After(pause):
		}

		if f, err := os.OpenFile(s.writer.Name(), os.O_WRONLY|syscall.O_NONBLOCK, 0); err == nil {
			f.Close()
		}
	}
}

// Close releases the FIFO once the process has exited. It is idempotent.
func (s *Stdin) Close() {
	s.closeOnce.Do(func() {
		close(s.closed)
		s.writer.Close()
		s.reader.Close()
	})
}
