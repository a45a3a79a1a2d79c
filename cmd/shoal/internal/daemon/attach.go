package daemon

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"
)

// stream joins the two directions of a connection.
type stream struct {
	io.Reader
	io.Writer
	close func() error
}

func (s stream) Close() error { return s.close() }

// StartAttached starts a container, waits for the line with which its program greets, and returns its standard input
// and output. Once the output has ended, reading fails with the beginning of its standard error.
func StartAttached(ctx context.Context, api client.APIClient, id string) (io.ReadWriteCloser, error) {
	attached, err := api.ContainerAttach(ctx, id, client.ContainerAttachOptions{
		Stream: true,
		Stdin:  true,
		Stdout: true,
		Stderr: true,
	})
	if err != nil {
		return nil, err
	}

	r, w := io.Pipe()
	go func() {
		var stderr shortText
		_, _ = stdcopy.StdCopy(w, &stderr, attached.Reader)
		w.CloseWithError(fmt.Errorf("its output ended with %q", []byte(stderr)))
	}()

	disconnect := func() error { return errors.Join(r.Close(), attached.Conn.Close()) }
	defer context.AfterFunc(ctx, func() { disconnect() })()

	output := bufio.NewReader(r)
	_, err = api.ContainerStart(ctx, id, client.ContainerStartOptions{})
	if err == nil {
		_, err = output.ReadSlice('\n')
	}
	if err != nil {
		disconnect()
		return nil, err
	}

	return stream{output, attached.Conn, disconnect}, nil
}

// shortText keeps the first [MaxShortResponse] bytes that are written to it.
type shortText []byte

func (t *shortText) Write(p []byte) (int, error) {
	*t = append(*t, p[:min(len(p), MaxShortResponse-len(*t))]...)
	return len(p), nil
}
