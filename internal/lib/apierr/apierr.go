// Package apierr makes the errors with which the API refuses a request. Their class decides the HTTP status, and their
// text is exactly the given message.
package apierr

import (
	"fmt"

	"github.com/containerd/errdefs"
)

// NotFound returns the error for a missing object, in Docker's words.
func NotFound(kind, name string) error {
	return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("%s %s not found", kind, name))
}

// Invalid returns the error for a request that is wrong in any state of the swarm.
func Invalid(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

// Refusal returns the error for a valid request that the present state of the swarm does not allow.
func Refusal(format string, args ...any) error {
	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(format, args...))
}
