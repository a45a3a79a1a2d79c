package observe

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/httppipe"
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

func TestWaitGivesUpWithoutALeader(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{
		"stale": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(shoalapi.HeaderStale, "no leader")
			fmt.Fprint(w, "{}")
		},
		"silent": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
	} {
		synctest.Test(t, func(t *testing.T) {
			transport := httppipe.NewTransport(&http.Server{Handler: handler, ReadHeaderTimeout: time.Minute})
			api, err := client.New(client.WithDialContext(transport.DialContext))
			if err != nil {
				t.Fatal(err)
			}
			defer api.Close()

			r, start := &rollout{cli: cliOfClient{api: api}, stack: "shop"}, time.Now()
			err = r.await(t.Context(), 5*time.Minute)
			took := time.Since(start)
			if took.Truncate(10*time.Second) != daemon.MaxSilence || !strings.Contains(fmt.Sprint(err), "lost sight") {
				t.Errorf("%s: got %v after %s, want the end after %s", name, err, took, daemon.MaxSilence)
			}
		})
	}
}

func TestRevisionOnOlderDataIsNoSuccess(t *testing.T) {
	r := Snapshot{outcome: cluster.Outcome{Number: 4, State: cluster.RevisionLive}}
	if err := r.checkMigrated(); err != nil {
		t.Errorf("got %v for data that fits the code", err)
	}

	r.unmigrated = []string{"shop_data"}
	const want = "revision 4 runs, but the data of shop_data is older"
	if err := r.checkMigrated(); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestRevisionWithAServiceDownIsNoSuccess(t *testing.T) {
	const want = "revision 4 was rolled out and stays, but web is down now"
	for name, c := range map[string]struct {
		state            string
		version          uint64
		isDown, wantsErr bool
	}{
		"up":                 {"up", 2, false, false},
		"down":               {"starting", 2, true, true},
		"down and unchanged": {"starting", 0, true, false},
		"unreachable":        {"up", 2, true, false},
	} {
		var web serviceView
		web.Name, web.State, web.IsDown, web.api.Version.Index = "web", c.state, c.isDown, c.version
		r := Snapshot{outcome: cluster.Outcome{Number: 4, State: cluster.RevisionLive}, services: []serviceView{web}}

		if err := r.checkStillUp(); strings.Contains(fmt.Sprint(err), want) != c.wantsErr {
			t.Errorf("%s: got %v, want an error: %t", name, err, c.wantsErr)
		}
	}
}
