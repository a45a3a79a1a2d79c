package httpapi

import (
	"context"
	"net/http"
)

// What the API says of itself to Docker's tools.
const (
	// dockerVersion is the Docker whose API this is. cAdvisor refuses a version with a second triple of numbers.
	dockerVersion = "29.0.0-shoal"
	// dockerDriver keeps cAdvisor from looking for containerd's socket.
	dockerDriver = "overlay2"
)

// ToolSupport is what Docker's tools expect of an engine besides its API. It is safe for concurrent use.
type ToolSupport interface {
	// ExposeLayers returns a directory that has the layout of Docker's data, with the driver overlay2.
	ExposeLayers(ctx context.Context) string
	// AwaitStart waits, for a limited time, while a container is being started.
	AwaitStart(ctx context.Context, name string)
}

type toolSupportKey struct{}

// ForTools returns the API for the socket that stands in for Docker's. It names Docker's version and storage driver.
func ForTools(support ToolSupport, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), toolSupportKey{}, support)))
	})
}

// toolSupport returns nil unless the request has come through [ForTools].
func (c *call) toolSupport() ToolSupport {
	support, _ := c.Context().Value(toolSupportKey{}).(ToolSupport)
	return support
}
