package control_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link/pki"
)

func newSwarmWithCA(t *testing.T) (*control.Control, *store.Store) {
	c, s := newEdgeControl(t)
	ca, err := pki.NewAuthority(time.Now())
	if err != nil {
		t.Fatal(err)
	}

	authority := &cluster.Authority{ID: cluster.SingletonID, Cert: ca.Cert, PrivateKey: ca.PrivateKey}
	writeChanges(t, s, store.Create(authority))
	return c, s
}

func joinTokenRequest(role swarm.NodeRole, secret any) shoalapi.JoinTokenRequest {
	return shoalapi.JoinTokenRequest{Role: role, Digest: cluster.HashToken(fmt.Sprint(secret)), Lifetime: time.Hour}
}

func wantJoinTokenError(t *testing.T, err error, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(err), want) {
		t.Fatalf("got %v, want %q", err, want)
	}
}

func TestBadJoinTokenRequestsChangeNothing(t *testing.T) {
	c, s := newSwarmWithCA(t)
	wantJoinTokenError(t, c.CreateJoinToken(t.Context(), joinTokenRequest("worker", "taken")), "<nil>")
	before, digest := s.Index(), cluster.HashToken("new")

	for want, r := range map[string]shoalapi.JoinTokenRequest{
		`unknown role "boss"`: {Role: "boss", Digest: digest, Lifetime: time.Hour},
		"cannot last 0s":      {Role: "worker", Digest: digest},
		"cannot last 169h":    {Role: "worker", Digest: digest, Lifetime: 169 * time.Hour},
		"invalid digest":      {Role: "worker", Lifetime: time.Hour},
		"in lowercase":        {Role: "worker", Digest: strings.ToUpper(digest), Lifetime: time.Hour},
		"exists already":      joinTokenRequest("manager", "taken"),
	} {
		wantJoinTokenError(t, c.CreateJoinToken(t.Context(), r), want)
	}
	wantJoinTokenError(t, c.RevokeJoinToken(t.Context(), ""), "no such join token")
	if s.Index() != before {
		t.Error("something was written")
	}
}

func TestJoinTokensAreBounded(t *testing.T) {
	c, s := newSwarmWithCA(t)
	create := func(secret any) error { return c.CreateJoinToken(t.Context(), joinTokenRequest("worker", secret)) }
	for i := range 100 {
		wantJoinTokenError(t, create(i), "<nil>")
	}
	wantJoinTokenError(t, create("more"), "100 unused join tokens")

	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		node := &cluster.Node{Node: swarm.Node{ID: "new"}}
		control.SpendJoinToken(tx, control.OneTimeTokens(tx.Snapshot, s.Now())[7], node, "key", s.Now())
		return nil
	})
	wantJoinTokenError(t, err, "<nil>")
	wantJoinTokenError(t, create("in place of the used one"), "<nil>")
	wantJoinTokenError(t, create("more"), "100 unused join tokens")

	s.SetClock(func() time.Time { return time.Now().Add(2 * time.Hour) })
	wantJoinTokenError(t, create("more"), "<nil>")
	if a, _ := store.Get[*cluster.Authority](s.Snapshot(), cluster.SingletonID); len(a.OneTimeTokens) != 1 {
		t.Errorf("%d tokens are stored, want only the one that has not expired", len(a.OneTimeTokens))
	}
}

func TestRotationEndsOneTimeTokens(t *testing.T) {
	for name, tc := range map[string]struct {
		rotate  control.RotateFlags
		newRoot uint64
		want    string
	}{
		"nothing":           {want: "[worker manager]"},
		"worker":            {rotate: control.RotateFlags{WorkerToken: true}, want: "[manager]"},
		"manager":           {rotate: control.RotateFlags{ManagerToken: true}, want: "[worker]"},
		"worker and the CA": {control.RotateFlags{WorkerToken: true}, 1, "[manager]"},
	} {
		c, s := newSwarmWithCA(t)
		for _, role := range []swarm.NodeRole{"worker", "manager"} {
			wantJoinTokenError(t, c.CreateJoinToken(t.Context(), joinTokenRequest(role, role)), "<nil>")
		}

		sw := s.Snapshot().Swarm()
		spec := sw.Spec
		spec.CAConfig.ForceRotate = tc.newRoot
		wantJoinTokenError(t, c.UpdateSwarm(t.Context(), sw.Version.Index, spec, tc.rotate), "<nil>")

		var got []swarm.NodeRole
		for _, token := range control.OneTimeTokens(s.Snapshot(), s.Now()) {
			got = append(got, token.Role)
		}
		if fmt.Sprint(got) != tc.want {
			t.Errorf("%s: got tokens for %v, want %s", name, got, tc.want)
		}
		if tc.newRoot == 0 {
			continue
		}

		wantJoinTokenError(t, c.CreateJoinToken(t.Context(), joinTokenRequest("worker", 1)), "CA is being replaced")
		stored, _ := store.Get[*cluster.Authority](s.Snapshot(), cluster.SingletonID)
		a := cluster.ShallowCopy(stored)
		a.FinishRotation(&cluster.Swarm{})
		if len(a.OneTimeTokens) > 0 {
			t.Errorf("%s: the new CA has the tokens %v", name, a.OneTimeTokens)
		}
	}
}
