package builder

import (
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/moby/buildkit/identity"

	"shoal.dev/shoal/internal/engine/builder/wire"
)

// uploadedContexts holds the build contexts that clients are sending to the daemon. Each can be read only once.
type uploadedContexts struct {
	readers sync.Map // by ID
}

// register makes a build context available at url until done is called.
func (u *uploadedContexts) register(r io.Reader) (url string, done func()) {
	id := identity.NewID()
	u.readers.Store(id, r)
	return "http://" + wire.ContextHost + "/" + id, func() { u.readers.Delete(id) }
}

// send passes a context on to BuildKit. It returns when ctx ends, even if the client is silent.
func (u *uploadedContexts) send(ctx context.Context, id string, replies *gob.Encoder) error {
	found, _ := u.readers.LoadAndDelete(id)
	upload, ok := found.(io.Reader)
	if !ok {
		return fmt.Errorf("build context %s was already read, or its client has disconnected", id)
	}

	copied := make(chan error, 1)
	go func() { // until the client's request ends
		_, err := io.Copy(replyWriter{replies}, upload)
		copied <- err
	}()

	select {
	case err := <-copied:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// replyWriter sends what is written as replies.
type replyWriter struct{ replies *gob.Encoder }

func (w replyWriter) Write(data []byte) (int, error) {
	for chunk := range slices.Chunk(data, packetSize) {
		if err := w.replies.Encode(wire.Reply{Data: chunk}); err != nil {
			return 0, err
		}
	}
	return len(data), nil
}
