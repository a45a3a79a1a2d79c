package imageshare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
)

const (
	// dialTimeout is all that a closed port costs a pull.
	dialTimeout = time.Second
	// stallTimeout is how long a source may be silent.
	stallTimeout = 10 * time.Second
	// maxIdle is how long a source's own fetch may make no progress. It leaves that source the time to give up on one
	// of its own, so that the nodes behind it do not all turn to the registry.
	maxIdle = 3 * stallTimeout
)

var (
	errLacksBlob = errors.New("it lacks a blob")
	errSilent    = fmt.Errorf("it was silent for %s", stallTimeout)
	errIdle      = fmt.Errorf("its own fetch made no progress for %s", maxIdle)
)

// way is how a source is reached.
type way int

const (
	wayPreferred way = iota // directly, unless the source is avoided
	wayDirect
	wayRelay
)

// source is a node from which a transfer may read.
type source struct {
	transfer  *transfer
	info      sourceInfo
	isAvoided bool

	dialed chan struct{} // closed once link or directErr is set
	link   *link.Link

	// These are guarded by the transfer's mu.
	turns               int   // the blobs that have asked it first
	directErr, relayErr error // why that way is closed
}

func newSource(t *transfer, info sourceInfo, isAvoided bool) *source {
	return &source{
		transfer:  t,
		info:      info,
		isAvoided: isAvoided,
		dialed:    make(chan struct{}),
	}
}

// keepConnected dials the source, and renews its grant until ctx is done. A spare may be needed late.
func (s *source) keepConnected(ctx context.Context) {
	by := wayRelay
	if s.dial(ctx) {
		by = wayDirect
		defer s.link.Close()
	}

	for wait.Sleep(ctx, grantLifetime/3) == nil {
		if resp, err := s.send(ctx, by, http.MethodHead, s.transfer.fetch.Image.Root.Digest, 0); err == nil {
			_ = resp.Body.Close() // it is empty
		}
	}
}

func (s *source) dial(ctx context.Context) (ok bool) {
	defer close(s.dialed)

	if s.info.Addr == "" {
		s.transfer.mu.Lock()
		defer s.transfer.mu.Unlock()

		s.directErr = errors.New("it is behind NAT")
		return false
	}

	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()

	t, n := s.transfer, s.transfer.node
	l, err := link.DialNode(dialCtx, s.info.Addr, s.info.NodeID, link.DialConfig{
		Identity:    n.cfg.Identity,
		DeadTimeout: stallTimeout,
		Dial:        n.cfg.Dial,
		Log:         n.cfg.Log,
	})
	if err == nil {
		s.link = l
		n.noteReached(s.info.NodeID)
		return true
	}

	t.mu.Lock()
	s.directErr = err
	t.mu.Unlock()

	if ctx.Err() == nil {
		n.noteFailure(s.info.NodeID, failure{closedAddr: s.info.Addr})
		n.cfg.Log.Warn("cannot reach a node that has an image", "source", s.info.Hostname, "error", err)
	}
	return false
}

// isUsable reports whether the way to the source is open. It waits for the dial.
func (s *source) isUsable(ctx context.Context, by way) bool {
	if by == wayPreferred && s.isAvoided {
		return false
	}

	select {
	case <-s.dialed:
	case <-ctx.Done():
		return false
	}

	s.transfer.mu.Lock()
	defer s.transfer.mu.Unlock()

	if by == wayRelay {
		return s.link == nil && s.relayErr == nil // the relay is for closed ports, not for sources that fail
	}
	return s.directErr == nil
}

// fail closes a way to the source for this transfer, and makes later ones avoid it.
func (s *source) fail(by way, reason error) {
	t := s.transfer
	t.mu.Lock()
	known := &s.directErr
	if by == wayRelay {
		known = &s.relayErr
	}

	isFirst := *known == nil
	if isFirst {
		*known = reason
	}
	t.mu.Unlock()

	if isFirst {
		t.node.noteFailure(s.info.NodeID, failure{})
		t.node.cfg.Log.Warn("a node has failed as the source of an image",
			"source", s.info.Hostname, "image", t.fetch.Image.Ref, "error", reason)
	}
}

// openBlob waits until the source has a blob, and opens it.
func (s *source) openBlob(ctx context.Context, by way, blob digest.Digest, offset int64) (*blobStream, error) {
	if err := s.waitForBlob(ctx, by, blob); err != nil {
		return nil, err
	}

	t := s.transfer
	select {
	case t.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	var resp *http.Response
	err := errors.New("it has failed for another blob")
	if s.isUsable(ctx, by) {
		resp, err = s.send(ctx, by, http.MethodGet, blob, offset)
	}
	if err != nil {
		<-t.slots
		return nil, err
	}

	return &blobStream{body: resp.Body, source: s, by: by}, nil
}

// waitForBlob waits while a source that stands earlier in the line is fetching the blob.
func (s *source) waitForBlob(ctx context.Context, by way, blob digest.Digest) error {
	if !s.info.Fetching {
		return nil
	}

	for {
		resp, err := s.send(ctx, by, http.MethodHead, blob, 0)
		if err != nil {
			return err
		}

		_ = resp.Body.Close() // it is empty
		if resp.StatusCode == http.StatusOK {
			return nil
		}

		millis, err := strconv.ParseUint(resp.Header.Get(headerIdle), 10, 32)
		idle := time.Duration(millis) * time.Millisecond
		if err != nil || idle > maxIdle {
			return errIdle
		}

		s.transfer.noteProgress(time.Now().Add(-idle))
	}
}

// send sends a request for a blob, and returns a response with status 200 or 202. The request and each read of the
// body fail after stallTimeout.
func (s *source) send(
	ctx context.Context,
	by way,
	method string,
	blob digest.Digest,
	offset int64,
) (*http.Response, error) {
	transport, prefix := s.transfer.node.cfg.Manager, PathRelay+s.info.NodeID+"/"
	if by != wayRelay {
		transport, prefix = s.link, PathBlobs
	}

	path := prefix + s.transfer.fetch.Image.Root.Digest.String() + "/" + blob.String()
	req, err := http.NewRequest(method, "http://source"+path, http.NoBody)
	if err != nil {
		return nil, err
	}

	if offset > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}

	ctx, cancel := context.WithCancelCause(ctx)
	stall := time.AfterFunc(stallTimeout, func() { cancel(errSilent) })
	resp, err := transport.RoundTrip(req.WithContext(ctx))
	stall.Stop()
	if err != nil {
		cancel(nil)
		return nil, err
	}

	resp.Body = &watchedBody{ReadCloser: resp.Body, stall: stall, cancel: cancel}
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusAccepted && method == http.MethodHead {
		return resp, nil
	}

	_ = resp.Body.Close() // only the status counts
	if resp.StatusCode == http.StatusNotFound {
		return nil, errLacksBlob
	}
	return nil, errors.New("it answered " + resp.Status)
}

// watchedBody ends its request if a read takes stallTimeout.
type watchedBody struct {
	io.ReadCloser
	stall  *time.Timer
	cancel context.CancelCauseFunc
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.stall.Reset(stallTimeout)
	defer b.stall.Stop()

	return b.ReadCloser.Read(p)
}

func (b *watchedBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}

// blobStream implements [engine.Blob]. It holds one of its transfer's slots until it is closed, once.
type blobStream struct {
	body   io.ReadCloser
	source *source
	by     way
}

func (b *blobStream) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	if n > 0 {
		b.source.transfer.Progress()
	}
	return n, err
}

func (b *blobStream) Close() error {
	<-b.source.transfer.slots
	return b.body.Close()
}

func (b *blobStream) Reject(reason error) { b.source.fail(b.by, reason) }
