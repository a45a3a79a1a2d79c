package daemon

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
)

// signalingWriter closes first at the first write.
type signalingWriter struct {
	text  strings.Builder
	first chan struct{}
}

func (w *signalingWriter) Write(p []byte) (int, error) {
	if w.text.Len() == 0 {
		close(w.first)
	}
	return w.text.Write(p)
}

func TestInterruptLetsTheSendingFinish(t *testing.T) {
	interrupt := errors.New("interrupt")
	for sendErr, want := range map[error]string{nil: "has all changes", io.EOF: "run the same command again"} {
		stderr := &signalingWriter{first: make(chan struct{})}
		cli, err := command.NewDockerCli(command.WithErrorStream(stderr))
		if err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithCancelCause(t.Context())
		err = Finish(ctx, cli, func(ctx context.Context) error {
			cancel(interrupt)
			<-stderr.first
			return errors.Join(ctx.Err(), sendErr)
		})
		if !errors.Is(err, interrupt) || !strings.Contains(stderr.text.String(), want) {
			t.Errorf("got %v and %q, want the interrupt and %q", err, &stderr.text, want)
		}
	}
}
