package node

import (
	"context"
	"encoding/json"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
)

func TestIncompleteMembershipRequests(t *testing.T) {
	n := &localNode{}
	if _, err := n.Init(t.Context(), swarm.InitRequest{}); !errors.Is(err, errEmptyListenAddr) {
		t.Errorf("init without a listen address: %v", err)
	}

	err := n.Join(t.Context(), swarm.JoinRequest{ListenAddr: "127.0.0.1", RemoteAddrs: []string{"127.0.0.1"}})
	if !errdefs.IsInvalidArgument(err) || !strings.HasPrefix(err.Error(), "A valid join token is necessary") {
		t.Errorf("join without a token: %v", err)
	}
}

func TestALeaveOutlivesItsRequest(t *testing.T) {
	d := newTestDaemon(t)
	t.Cleanup(d.stop)
	create := swarm.InitRequest{ListenAddr: d.addr, AdvertiseAddr: d.addr}
	d.mustRequest("POST", "/swarm/init", create)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	d.api.Config.Handler.ServeHTTP(httptest.NewRecorder(),
		httptest.NewRequestWithContext(ctx, "POST", "/swarm/leave?force=1", nil))

	d.mustRequest("POST", "/swarm/init", create) // refused while the node is in a swarm
}

func TestJoinNeedsNoListenAddr(t *testing.T) {
	leader, worker := newTestDaemon(t), newTestDaemon(t)
	t.Cleanup(leader.stop)
	t.Cleanup(worker.stop)
	leader.mustRequest("POST", "/swarm/init", swarm.InitRequest{ListenAddr: leader.addr, AdvertiseAddr: leader.addr})

	var sw swarm.Swarm
	if err := json.Unmarshal([]byte(leader.mustRequest("GET", "/swarm", nil)), &sw); err != nil {
		t.Fatal(err)
	}

	worker.mustRequest("POST", "/swarm/join", swarm.JoinRequest{
		AdvertiseAddr: worker.addr,
		RemoteAddrs:   []string{leader.addr},
		JoinToken:     sw.JoinTokens.Worker,
	})
}
