package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// newCopyingRollout returns the rollout of one service with a built image. Each list of images takes the number of
// its copies from the function.
func newCopyingRollout(t *testing.T, wanted int, copies func() int) *rollout {
	const ref = "swarm.alt/shop/web@sha256:1"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode([]shoalapi.SwarmImage{
			{Image: cluster.Image{ID: "sha256:1"}, Reference: ref, Copies: copies(), Stalled: wanted == 1},
			{Image: cluster.Image{ID: "sha256:other"}},
		})
	}))
	t.Cleanup(server.Close)

	api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}

	s := swarm.Service{}
	s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: ref}
	return &rollout{cli: cliOfClient{api: api}, services: []serviceView{{api: s}}}
}

type cliOfClient struct {
	command.Cli
	api client.APIClient
}

func (c cliOfClient) Client() client.APIClient { return c.api }

func TestWaitForASecondCopy(t *testing.T) {
	if err := newCopyingRollout(t, 1, func() int { return 1 }).awaitCopies(t.Context()); err != nil {
		t.Errorf("a swarm of one node: %v", err)
	}

	lists := 0
	err := newCopyingRollout(t, 3, func() int { lists++; return lists }).awaitCopies(t.Context())
	if err != nil || lists != 2 {
		t.Errorf("got %v with %d copies, want the end with two", err, lists)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	lists = 0
	err = newCopyingRollout(t, 3, func() int {
		lists++
		if lists == 2 {
			cancel()
		}
		return 1
	}).awaitCopies(ctx)
	if err == nil || !strings.Contains(err.Error(), "no second node has swarm.alt/shop/web") {
		t.Errorf("got %v, want the image's name", err)
	}
}

func TestWaitGivesUpOnASilentManager(t *testing.T) {
	r, lost := &rollout{}, errors.New("connection refused")
	if err := r.bearSilence(t.Context(), lost); err != nil {
		t.Errorf("the first failure: got %v, want another try", err)
	}

	r.silentSince = time.Now().Add(-daemon.MaxSilence)
	if err := r.bearSilence(t.Context(), lost); !errors.Is(err, lost) {
		t.Errorf("got %v, want %v", err, lost)
	}
}
