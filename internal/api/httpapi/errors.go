package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
)

// statusError is an error with an HTTP status that no errdefs class maps to.
type statusError struct {
	status int
	text   string
}

func (e *statusError) Error() string { return e.text }

var errTooLarge = &statusError{
	http.StatusRequestEntityTooLarge,
	fmt.Sprintf("request body too large: a JSON body may have at most %d bytes", maxJSONSize),
}

// invalidArgument returns an InvalidArgument error with exactly the formatted text.
func invalidArgument(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

// notImplemented returns a NotImplemented error with exactly the formatted text.
func notImplemented(format string, args ...any) error {
	return errdefs.ErrNotImplemented.WithMessage(fmt.Sprintf(format, args...))
}

// StatusOf maps an error's class to an HTTP status, as Docker's daemon does.
func StatusOf(err error) int {
	var statusErr *statusError
	if errors.As(err, &statusErr) {
		return statusErr.status
	}

	switch {
	case errdefs.IsNotFound(err):
		return http.StatusNotFound
	case errdefs.IsInvalidArgument(err), errdefs.IsFailedPrecondition(err), errdefs.IsOutOfRange(err):
		return http.StatusBadRequest
	case errdefs.IsConflict(err), errdefs.IsAlreadyExists(err), errdefs.IsAborted(err):
		return http.StatusConflict
	case errdefs.IsResourceExhausted(err):
		return http.StatusTooManyRequests
	case errdefs.IsUnauthorized(err):
		return http.StatusUnauthorized
	case errdefs.IsUnavailable(err):
		return http.StatusServiceUnavailable
	case errdefs.IsPermissionDenied(err):
		return http.StatusForbidden
	case errdefs.IsNotModified(err):
		return http.StatusNotModified
	case errdefs.IsNotImplemented(err):
		return http.StatusNotImplemented
	}

	return http.StatusInternalServerError
}

// handleError responds with err, or aborts the connection if the response has already started. ctx is the request's
// context without the route's timeout.
func (a *api) handleError(ctx context.Context, c *call, err error) {
	if ctx.Err() != nil || expiredBody(ctx) != nil {
		// The client is gone, its body timed out, or the daemon is shutting down. Writing nothing would send 200.
		if c.w.status == 0 {
			status, message := explainCancel(ctx, err)
			writeError(c.w, c.Request, status, message)
		}

		return
	}

	status := StatusOf(err)
	if status == http.StatusInternalServerError {
		if errors.Is(err, context.DeadlineExceeded) && c.route.timeout > 0 {
			err = fmt.Errorf("%s took longer than %s: %w", c.route.key(), c.route.timeout, err)
		}

		a.Log.Error("request failed", "method", c.Method, "path", c.URL.Path, "error", err)
	}

	if c.w.status != 0 {
		panic(http.ErrAbortHandler)
	}

	if status == http.StatusNotModified {
		c.w.WriteHeader(status)
		return
	}

	var findings []shoalapi.PlanFinding
	if refusal, ok := errors.AsType[*check.RefusalError](err); ok {
		findings = refusal.Findings
	}
	writeError(c.w, c.Request, status, err.Error(), findings...)
}

// RespondError responds as a route that fails does, for the handlers in front of this package's.
func RespondError(w http.ResponseWriter, r *http.Request, err error) {
	writeError(w, r, StatusOf(err), err.Error())
}

func writeError(w http.ResponseWriter, r *http.Request, status int, text string, findings ...shoalapi.PlanFinding) {
	b, err := json.Marshal(shoalapi.ErrorResponse{Message: text, Findings: findings})
	if err != nil { // it is plain data
		b = []byte(`{"message":"internal server error"}`)
	}

	h := w.Header()
	h.Del("Content-Length")
	h.Set("Content-Type", "application/json")
	w.WriteHeader(status)
	if r.Method != http.MethodHead {
		_, _ = w.Write(append(b, '\n'))
	}
}
