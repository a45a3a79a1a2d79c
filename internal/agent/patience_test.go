package agent_test

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
)

func TestWhenAnAgentLeavesAQuietManager(t *testing.T) {
	tests := []struct {
		name         string
		pause, delay time.Duration // of the next frame, and of each response to a heartbeat
		leaves       bool
	}{
		{"no frames", 0, 0, true},
		{"an announced pause", time.Minute, 0, false},
		{"slow responses", time.Minute, 3 * time.Second, false},
		{"no responses", time.Minute, time.Minute, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.setManager(oneFrameManager(protocol.Frame{Complete: true, Epoch: 1, Pause: tt.pause}))
				f.wrap = func(rt http.RoundTripper) http.RoundTripper {
					return roundTripFunc(func(r *http.Request) (*http.Response, error) {
						if r.URL.Path == protocol.PathHeartbeat {
							_ = wait.Sleep(r.Context(), tt.delay) // then the request fails
						}
						return rt.RoundTrip(r)
					})
				}

				f.startAgent()
				settle(8 * time.Second)
				if n := f.dialCount(); (n > 1) != tt.leaves {
					t.Errorf("%d connections, want more than one: %v", n, tt.leaves)
				}
			})
		})
	}
}
