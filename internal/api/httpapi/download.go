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
func download(ctx context.Context, src string, stallTimeout time.Duration) (io.ReadCloser, error) {
	if !strings.Contains(src, "://") {
		src = "http://" + src
	}

	u, err := url.Parse(src)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, invalidArgument("cannot import from %q: the source must be '-' or an http or https URL", src)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	errStalled := errdefs.ErrUnavailable.WithMessage(fmt.Sprintf("%s has been silent for %s", u.Host, stallTimeout))
	r := &stallReader{
		timeout: stallTimeout,
		cancel:  cancel,
		ctx:     ctx,
		timer:   time.AfterFunc(stallTimeout, func() { cancel(errStalled) }),
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), http.NoBody)
	if err != nil {
		cancel(nil)
		return nil, invalidArgument("%s", err)
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		defer cancel(nil)
		if cause := context.Cause(ctx); cause != nil {
			return nil, cause
		}

		return nil, errdefs.ErrUnavailable.WithMessage(err.Error())
	}

	r.body = resp.Body
	if resp.StatusCode >= http.StatusBadRequest {
		_ = r.Close()
		text := fmt.Sprintf("failed to GET %s with status %s", u.Redacted(), resp.Status)
		if resp.StatusCode == http.StatusNotFound {
			return nil, errdefs.ErrNotFound.WithMessage(text)
		}

		return nil, errdefs.ErrUnavailable.WithMessage(text)
	}

	return r, nil
}

// stallReader reads a response body and cancels the request when no data arrives for timeout.
type stallReader struct {
	body    io.ReadCloser
	ctx     context.Context
	cancel  context.CancelCauseFunc
	timer   *time.Timer
	timeout time.Duration
}

func (r *stallReader) Read(b []byte) (int, error) {
	n, err := r.body.Read(b)
	if n > 0 {
		r.timer.Reset(r.timeout)
	}
	if cause := context.Cause(r.ctx); cause != nil {
		err = cause
	}
	return n, err
}

func (r *stallReader) Close() error {
	r.timer.Stop()
	r.cancel(nil)
	return r.body.Close()
}

// openImportSource opens the archive to import: the request body for "-", and otherwise the URL src.
func (c *call) openImportSource(src string) (io.ReadCloser, error) {
	if src == "-" {
		return io.NopCloser(c.Body), nil
	}
	return download(c.Context(), src, engine.StallTimeout)
}
