package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/containerd/go-runc"
	"github.com/containerd/log"
)

// streams are the standard streams of a process: pipes, or a terminal that the runtime creates.
type streams struct {
	// The shim's ends, valid after connect.
	input    io.WriteCloser       // nil without input; closing it hangs up a terminal
	outputs  map[string]io.Reader // by name; a terminal has only "stdout"
	terminal *terminal            // nil with pipes

	stdin, stdout, stderr *os.File     // the process's ends of the pipes
	socket                *runc.Socket // on which the runtime sends the terminal
	hasInput              bool

	closers []io.Closer
	copies  sync.WaitGroup
}

// openStreams prepares the streams of a process. With merge, stderr is stdout. The caller must close them.
func openStreams(hasTerminal, hasInput, merge bool) (_ *streams, err error) {
	s := &streams{outputs: map[string]io.Reader{}, hasInput: hasInput}
	if hasTerminal {
		s.socket, err = runc.NewTempConsoleSocket()
		if err != nil {
			return nil, fmt.Errorf("create a console socket: %w", err)
		}
		return s, nil
	}

	pipe := func() (r, w *os.File) {
		if err == nil {
			r, w, err = os.Pipe()
			s.closers = append(s.closers, r, w)
		}
		return r, w
	}

	s.outputs["stdout"], s.stdout = pipe()
	s.stderr = s.stdout
	if !merge {
		s.outputs["stderr"], s.stderr = pipe()
	}
	if hasInput {
		s.stdin, s.input = pipe()
	}
	if err != nil {
		s.close()
		return nil, err
	}

	return s, nil
}

// passTo hands the process's ends to the command that creates it.
func (s *streams) passTo(cmd *command) {
	cmd.stdin, cmd.stdout, cmd.stderr = s.stdin, s.stdout, s.stderr
	if s.socket != nil {
		cmd.args = append(cmd.args, "--console-socket", s.socket.Path())
	}
}

// connect takes over once the runtime has created the process.
func (s *streams) connect() (err error) {
	defer s.closeProcessEnds()
	if s.socket == nil {
		return nil
	}

	s.terminal, err = receiveTerminal(s.socket)
	if err != nil {
		return fmt.Errorf("receive the terminal: %w", err)
	}

	s.closers = append(s.closers, s.terminal)
	s.outputs["stdout"] = s.terminal
	if s.hasInput {
		s.input = s.terminal
	}

	return nil
}

func (s *streams) closeProcessEnds() {
	for _, f := range []*os.File{s.stdin, s.stdout, s.stderr} {
		f.Close() // harmless if nil or closed
	}

	if s.socket != nil {
		s.socket.Close()
		s.socket = nil
	}
}

// copyOutputs calls copyAll for each output, in the background.
func (s *streams) copyOutputs(copyAll func(name string, r io.Reader) error) {
	for name, r := range s.outputs {
		s.copies.Go(func() {
			if err := copyAll(name, r); err != nil && !errors.Is(err, os.ErrClosed) {
				log.L.WithError(err).Errorf("cannot copy the %s of a process", name)
			}
		})
	}
}

// drain waits until the outputs have ended and are copied. A process that was left behind may hold them open for ever.
func (s *streams) drain(timeout time.Duration) {
	done := make(chan struct{})
	go func() { s.copies.Wait(); close(done) }()

	select {
	case <-done:
	case <-time.After(timeout):
	}
}

// close ends all reads and writes. It is idempotent.
func (s *streams) close() {
	s.closeProcessEnds()
	for _, c := range s.closers {
		c.Close()
	}
}
