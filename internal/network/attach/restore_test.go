package attach

import (
	"log/slog"
	"testing"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network/fake"
)

// A running container whose network's record was lost must not make a starting daemon wait for the swarm.
func TestRestoringDoesNotWaitForTheSwarm(t *testing.T) {
	s := New(&fake.Network{}, slog.New(slog.DiscardHandler))
	a := engine.Attachment{Networks: []engine.EndpointRequest{{Network: "lost"}}, Restoring: true}
	if _, err := s.Attach(t.Context(), "c1", a); !errdefs.IsNotFound(err) {
		t.Errorf("got %v", err)
	}
}
