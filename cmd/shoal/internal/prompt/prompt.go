// Package prompt reads the answers to a command's questions, and lets Ctrl-C end the wait for them.
package prompt

import (
	"bufio"
	"context"
	"errors"
	"io"
	"strings"
)

// ReadYes reads a line, and reports whether it is a yes. The end of the input is no error. It may read ahead, except
// from a terminal, which gives one line at a time.
func ReadYes(ctx context.Context, in io.Reader) (bool, error) {
	line, err := Await(ctx, func() (string, error) { return bufio.NewReader(in).ReadString('\n') })
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return err == nil && IsYes(line), err
}

// IsYes reports whether an answer agrees to a question that ends in [y/N].
func IsYes(answer string) bool {
	answer = strings.ToLower(strings.TrimSpace(answer))
	return answer == "y" || answer == "yes"
}

// Await returns the result of read. If ctx ends first, read is abandoned: standard input cannot be interrupted, and
// the process is about to exit.
func Await(ctx context.Context, read func() (string, error)) (string, error) {
	var text string
	done := make(chan error, 1)
	go func() {
		var err error
		text, err = read()
		done <- err
	}()

	select {
	case err := <-done:
		return text, err
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}
