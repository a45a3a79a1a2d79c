package httpapi

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
)

// download opens a URL for reading. As in Docker, the default scheme is http. It fails if no data arrives for
// stallTimeout. The caller must close the body.
func download(ctx context.Context, src string, stall time.Duration) (io.ReadCloser, error) {
	if !strings.Contains(src, "://") {
		src = "http://" + src
	}

	u, err := url.Parse(src)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, invalid("cannot import from %q: it is neither - nor an http or https address", src)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	silent := errdefs.ErrUnavailable.WithMessage(fmt.Sprintf("%s has been silent for %s", u.Host, stall))
	d := &downloaded{
		stall:  stall,
		cancel: cancel,
		ctx:    ctx,
		timer:  time.AfterFunc(stall, func() { cancel(silent) }),
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), http.NoBody)
	if err != nil {
		cancel(nil)
		return nil, invalid("%s", err)
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		defer cancel(nil)
		if cause := context.Cause(ctx); cause != nil {
			return nil, cause
		}

		return nil, errdefs.ErrUnavailable.WithMessage(err.Error())
	}

	d.body = resp.Body
	if resp.StatusCode >= http.StatusBadRequest {
		_ = d.Close()
		return nil, errdefs.ErrUnavailable.WithMessage(fmt.Sprintf("failed to GET %s with status %s", u.Redacted(), resp.Status))
	}

	return d, nil
}

// stallReader reads a response body and cancels the request when no data arrives for timeout.
type downloaded struct {
	body   io.ReadCloser
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
	stall  time.Duration
}

func (d *downloaded) Read(b []byte) (int, error) {
	n, err := d.body.Read(b)
	if n > 0 {
		d.timer.Reset(d.stall)
	}
	if cause := context.Cause(d.ctx); cause != nil {
		err = cause
	}
	return n, err
}

func (d *downloaded) Close() error {
	d.timer.Stop()
	d.cancel(nil)
	return d.body.Close()
}

// openImportSource opens the archive to import: the request body for "-", and otherwise the URL src.
func (c *call) source(src string) (io.ReadCloser, error) {
	if src == "-" {
		return io.NopCloser(c.Body), nil
	}
	return download(c.Context(), src, engine.StallTime)
}
