package control_test

import (
	"context"
	"encoding/base64"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

func encodedAuth(user string) string {
	return base64.URLEncoding.EncodeToString([]byte(`{"username":"` + user + `","password":"canary"}`))
}

// TestCredentialsOfAService follows a service's stored credentials through a series of updates.
func TestCredentialsOfAService(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	sp := spec("web", 1)
	withImage := func(image string) swarm.ServiceSpec {
		n := sp
		n.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: image}
		return n
	}
	r, err := c.CreateService(t.Context(), withImage("a.example/x:1"), control.UpdateOptions{EncodedAuth: encodedAuth("one")})
	if err != nil {
		t.Fatal(err)
	}

	check := func(what string, want map[string]string) {
		t.Helper()
		var have map[string]string
		if rec, ok := store.Get[*cluster.Credentials](s.Snapshot(), r.ID); ok {
			have = rec.Auth
		}

		if d := cmp.Diff(want, have); d != "" {
			t.Errorf("%s: %s", what, d)
		}
	}
	update := func(image string, o control.UpdateOptions) {
		t.Helper()
		svc, _ := store.Get[*cluster.Service](s.Snapshot(), r.ID)
		if _, err := c.UpdateService(t.Context(), r.ID, svc.Version.Index, withImage(image), o); err != nil {
			t.Fatal(err)
		}
	}
	check("created", map[string]string{"a.example/x": encodedAuth("one")})
	update("a.example/x:2", control.UpdateOptions{})
	check("an update keeps them", map[string]string{"a.example/x": encodedAuth("one")})
	update("a.example/x:2", control.UpdateOptions{EncodedAuth: encodedAuth("two")})
	check("an update renews them", map[string]string{"a.example/x": encodedAuth("two")})
	update("a.example/y:1", control.UpdateOptions{})
	check("another image of the registry", map[string]string{
		"a.example/x": encodedAuth("two"),
		"a.example/y": encodedAuth("two"),
	})
	update("b.example/y:1", control.UpdateOptions{})
	check("another registry gets none", map[string]string{"a.example/y": encodedAuth("two")})
	update("b.example/y:2", control.UpdateOptions{EncodedAuth: encodedAuth("three")})
	check("unused credentials are dropped", map[string]string{"b.example/y": encodedAuth("three")})
	update("a.example/x:1", control.UpdateOptions{EncodedAuth: encodedAuth("four")})
	check("each registry has its own", map[string]string{
		"a.example/x": encodedAuth("four"),
		"b.example/y": encodedAuth("three"),
	})
	update("", control.UpdateOptions{Rollback: "previous"})
	check("rollback", map[string]string{"a.example/x": encodedAuth("four"), "b.example/y": encodedAuth("three")})

	unchangedAt := s.Index()
	update("b.example/y:2", control.UpdateOptions{EncodedAuth: encodedAuth("three"), IfChanged: true})
	if s.Index() != unchangedAt {
		t.Error("an update to the same spec and login has written")
	}

	// A credential helper that has no login still names the registry.
	noLogin := base64.URLEncoding.EncodeToString([]byte(`{"serveraddress":"b.example"}`))
	stored, _ := store.Get[*cluster.Service](s.Snapshot(), r.ID)
	erased, err := c.UpdateService(t.Context(), r.ID, stored.Version.Index, withImage("b.example/y:2"),
		control.UpdateOptions{EncodedAuth: noLogin, IfChanged: true})
	if err != nil || !strings.Contains(strings.Join(erased.Warnings, ""), "loses its stored credentials for b.example/y") {
		t.Errorf("got %v and %v, want a warning of the erased login", erased, err)
	}

	check("cleared, except for the previous image", map[string]string{"a.example/x": encodedAuth("four")})

	// Malformed credentials are rejected and nothing is written.
	before := s.Index()
	svc, _ := store.Get[*cluster.Service](s.Snapshot(), r.ID)
	for _, o := range []control.UpdateOptions{{EncodedAuth: "%%%"}, {EncodedAuth: strings.Repeat("A", 65<<10)}} {
		_, err := c.UpdateService(t.Context(), r.ID, svc.Version.Index, withImage("a.example/x:3"), o)
		if !errdefs.IsInvalidArgument(err) || !strings.HasPrefix(err.Error(), "invalid X-Registry-Auth header: ") {
			t.Errorf("credentials %.10s: %v", o.EncodedAuth, err)
		}
	}

	other := mustCreate(t, c, spec("other", 1))
	svc, _ = store.Get[*cluster.Service](s.Snapshot(), other)
	_, err = c.UpdateService(t.Context(), other, svc.Version.Index, spec("other", 2),
		control.UpdateOptions{RegistryAuthFrom: swarm.RegistryAuthFromPreviousSpec})
	if !errdefs.IsInvalidArgument(err) || err.Error() != "service does not have a previous spec" {
		t.Errorf("credentials from a missing spec: %v", err)
	}

	if got := s.Index(); got != before+1 {
		t.Errorf("rejected requests changed the store: %d", got-before)
	}

	update("a.example/x:9", control.UpdateOptions{EncodedAuth: encodedAuth("five")})
	if err := c.RemoveService(t.Context(), "web"); err != nil {
		t.Fatal(err)
	}

	check("removed", nil)
}

// singleUserRegistry is a registry that accepts only one user.
type singleUserRegistry struct {
	control.Registries
	user string
}

func (g singleUserRegistry) Distribution(
	_ context.Context,
	ref string,
	auth *registry.AuthConfig,
) (*registry.DistributionInspect, error) {
	if auth == nil || auth.Username != g.user {
		return nil, errdefs.ErrUnauthenticated.WithMessage("no basic auth credentials")
	}
	d := &registry.DistributionInspect{}
	d.Descriptor.Digest = testDigest
	return d, nil
}

// TestWhenAnUpdatePins checks for which updates the manager resolves a digest; see Control.pinChangedImage.
func TestWhenAnUpdatePins(t *testing.T) {
	withImage := func(image string) swarm.ServiceSpec {
		sp := spec("web", 1)
		sp.TaskTemplate.ContainerSpec.Image = image
		return sp
	}
	pinned := "@" + testDigest.String()
	for name, tc := range map[string]struct {
		from, to    string
		first, auth string
		query       bool
		want        string
		warns       bool
	}{
		"another tag": {
			from:  "hello:1" + pinned,
			to:    "hello:2",
			first: encodedAuth("one"),
			want:  "hello:2" + pinned,
		},
		"with new credentials": {
			from: "hello:1" + pinned,
			to:   "hello:2",
			auth: encodedAuth("one"),
			want: "hello:2" + pinned,
		},
		"without credentials": {
			from:  "hello:1" + pinned,
			to:    "hello:2",
			want:  "hello:2",
			warns: true,
		},
		"the same": {from: "hello:1" + pinned, to: "hello:1" + pinned, want: "hello:1" + pinned},
		"a digest of the user's": {
			from: "hello:1" + pinned,
			to:   "hello@sha256:" + strings.Repeat("1", 64),
			want: "hello@sha256:" + strings.Repeat("1", 64),
		},
		"one that was never pinned": {
			from:  "hello:1",
			to:    "hello:2",
			first: encodedAuth("one"),
			want:  "hello:2",
		},
		"an old client": {
			from:  "hello:1",
			to:    "hello:2",
			first: encodedAuth("one"),
			query: true,
			want:  "hello:2" + pinned,
		},
	} {
		_, s := controltest.New(t, fakeRegistry{})
		c := control.New(singleUserRegistry{user: "one"})
		c.Activate(&control.Manager{
			NodeID:      "node1id",
			Store:       s,
			ReadBarrier: func(context.Context) error { return nil },
			Leader:      func() string { return "node1id" },
		})
		r, err := c.CreateService(t.Context(), withImage(tc.from), control.UpdateOptions{EncodedAuth: tc.first})
		if err != nil {
			t.Fatal(err)
		}

		svc, _ := store.Get[*cluster.Service](s.Snapshot(), r.ID)
		u, err := c.UpdateService(t.Context(), "web", svc.Version.Index, withImage(tc.to), control.UpdateOptions{
			EncodedAuth:   tc.auth,
			QueryRegistry: tc.query,
		})
		if err != nil {
			t.Fatal(err)
		}

		svc, _ = store.Get[*cluster.Service](s.Snapshot(), r.ID)
		if got := svc.Spec.TaskTemplate.ContainerSpec.Image; got != tc.want || len(u.Warnings) > 0 != tc.warns {
			t.Errorf("%s: %s, want %s; warnings %q", name, got, tc.want, u.Warnings)
		}

		if !tc.warns {
			continue
		}

		// After an image that could not be resolved, the next image is pinned again.
		_, err = c.UpdateService(t.Context(), "web", svc.Version.Index, withImage("hello:1"),
			control.UpdateOptions{EncodedAuth: encodedAuth("one")})
		if err != nil {
			t.Fatal(err)
		}

		svc, _ = store.Get[*cluster.Service](s.Snapshot(), r.ID)
		if got := svc.Spec.TaskTemplate.ContainerSpec.Image; got != tc.from {
			t.Errorf("%s, and back: %s, want %s", name, got, tc.from)
		}
	}
}

func TestNoServiceKeepsATokenOfItsOwnSwarm(t *testing.T) {
	w := newTwoStacks(t)
	own, foreign := cluster.NewToken(nil, ""), cluster.NewToken(nil, "")
	w.put(store.Create(&cluster.Session{ID: own.SessionID(), Bearer: true}))

	for name, token := range map[string]cluster.Token{"own": own, "foreign": foreign} {
		s := spec(name, 1)
		s.TaskTemplate.ContainerSpec.Image = "former.example:8443/shop/web:1"
		login := base64.URLEncoding.EncodeToString([]byte(`{"username":"ci","password":"` + token.Text() + `"}`))
		created, err := w.CreateService(w.root, s, control.UpdateOptions{EncodedAuth: login})
		if err != nil {
			t.Fatal(err)
		}

		if _, isKept := store.Get[*cluster.Credentials](w.store.Snapshot(), created.ID); isKept != (name == "foreign") {
			t.Errorf("%s token: got kept = %t, want only another swarm's kept", name, isKept)
		}
	}
}
