package control_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/roles"
)

// privateRegistry knows the passwords that begin with "canary". Only images named "public" need none.
type privateRegistry struct {
	control.Registries
	logins int
}

func (r *privateRegistry) Login(ctx context.Context, auth *registry.AuthConfig) (string, error) {
	r.logins++
	_, err := r.Resolve(ctx, auth.ServerAddress, auth)
	return "", err
}

func (*privateRegistry) Resolve(_ context.Context, ref string, auth *registry.AuthConfig) (digest.Digest, error) {
	switch {
	case strings.HasPrefix(ref, "down."):
		return "", errdefs.ErrUnavailable
	case !strings.Contains(ref, "public") && (auth == nil || !strings.HasPrefix(auth.Password, "canary")):
		return "", errdefs.ErrUnauthenticated
	}
	return testDigest, nil
}

func (r *privateRegistry) Distribution(
	ctx context.Context,
	ref string,
	auth *registry.AuthConfig,
) (found *registry.DistributionInspect, err error) {
	found = &registry.DistributionInspect{}
	found.Descriptor.Digest, err = r.Resolve(ctx, ref, auth)
	return found, err
}

var shopLogin = cluster.RegistryLoginSpec{Prefix: "r.test/acme", Stack: "shop*", Username: "bot"}

func newControlWithLogin(t *testing.T) (*control.Control, *store.Store, *privateRegistry) {
	reg := &privateRegistry{}
	c, s := controltest.New(t, reg)
	if err := c.PutRegistryLogin(withGrant(t, "admin"), shopLogin, "canary1"); err != nil {
		t.Fatal(err)
	}
	return c, s, reg
}

func withGrant(t *testing.T, grant cluster.Grant) context.Context {
	return roles.WithPerson(t.Context(), roles.Person{Name: "anna", Grants: []cluster.Grant{grant}})
}

func TestRegistryLogins(t *testing.T) {
	c, s, reg := newControlWithLogin(t)

	admin := withGrant(t, "admin")
	for _, tc := range []struct{ prefix, stack, user, password, want string }{
		{"r.test/acme", "shop*", "bot", "expired", "r.test refuses the credentials of bot"},
		{"down.test", "", "bot", "canary", "the leader must reach down.test"},
		{"acme", "", "bot", "canary", "docker.io/acme"},
		{"r.test", "a b", "bot", "canary", "invalid --stack"},
		{"r.test", "", "", "canary", "--username"},
		{"r.test", "", "bot:canary", "canary", "colon"},
		{"r.test", "", "bot", "", "the password"},
		{"r.test", "", "bot", strings.Repeat("canary", 3000), "the password"},
	} {
		login := cluster.RegistryLoginSpec{Prefix: tc.prefix, Stack: tc.stack, Username: tc.user}
		err := c.PutRegistryLogin(admin, login, tc.password)
		if got := fmt.Sprint(err); !strings.Contains(got, tc.want) || strings.Contains(got, "canary") {
			t.Errorf("%+v: got %v, want %q", login, err, tc.want)
		}
	}
	if l, _ := s.Snapshot().RegistryLoginFor("shop", "r.test/acme/web"); l.Password != "canary1" {
		t.Errorf("a refused login has replaced the password with %q", l.Password)
	}

	operator, tried := withGrant(t, "operator"), reg.logins
	_, listErr := c.RegistryLogins(operator)
	_, removeErr := c.RemoveRegistryLogin(operator, shopLogin)
	for _, err := range []error{listErr, removeErr, c.PutRegistryLogin(operator, shopLogin, "canary")} {
		if !errdefs.IsPermissionDenied(err) || reg.logins != tried {
			t.Errorf("an operator got %v, and %d calls of the registry", err, reg.logins-tried)
		}
	}

	if err := c.PutRegistryLogin(admin, shopLogin, "canary2"); err != nil {
		t.Fatal(err)
	}

	listed, _ := c.RegistryLogins(admin)
	removed, err := c.RemoveRegistryLogin(admin, shopLogin)
	entries := slices.Collect(store.List[*cluster.Audit](s.Snapshot()))
	shown, _ := json.Marshal([]any{listed, removed, entries})
	if err != nil || len(listed) != 1 || len(entries) != 3 || strings.Contains(string(shown), "canary") {
		t.Errorf("got %s and %v, want a login, and entries for it and the level, without a password", shown, err)
	}
}

func TestOnlyItsStacksUseALogin(t *testing.T) {
	c, s, _ := newControlWithLogin(t)
	const image = "r.test/acme/web:1"
	useLogin := func(auth *registry.AuthConfig) error {
		_, err := new(privateRegistry).Resolve(t.Context(), image, auth)
		return err
	}

	for grant, want := range map[cluster.Grant]bool{
		"admin": true, "operator": true, "operator:shop": true, "operator:shop-eu": true, "operator:s*": true,
		"operator:shop-*": true, "viewer": false, "viewer:shop": false, "operator:blog": false, "operator:sho": false,
	} {
		if err := c.TryLogins(withGrant(t, grant), image, nil, useLogin); (err == nil) != want {
			t.Errorf("a lookup as %s: got %v, want success %t", grant, err, want)
		}
	}

	for stack, want := range map[string]bool{"shop": true, "blog": false, "": false} {
		sp := spec(stack+"x", 1)
		sp.Labels, sp.TaskTemplate.ContainerSpec.Image = map[string]string{cluster.LabelStack: stack}, image
		created, err := c.CreateService(t.Context(), sp, control.UpdateOptions{QueryRegistry: true})
		if err != nil || (len(created.Warnings) == 0) != want {
			t.Fatalf("pinning in stack %q: got %+v and %v, want success %t", stack, created, err, want)
		}

		svc, _ := store.Get[*cluster.Service](s.Snapshot(), created.ID)
		if _, err := c.LookUpTag(t.Context(), s.Snapshot(), svc, image); (err == nil) != want {
			t.Errorf("checking a tag in stack %q: got %v, want success %t", stack, err, want)
		}
	}

	worker := control.New(nil)
	for _, tc := range []struct {
		grant cluster.Grant
		stack string
		want  bool
	}{{"operator:shop", "shop", true}, {"operator:blog", "shop", false}, {"admin", "blog", false}} {
		ctx := withGrant(t, tc.grant)
		lent := c.LendToBuild(ctx, tc.stack, []string{"nginx", image})
		onManager := c.LoginsOfBuild(ctx, tc.stack, nil)(t.Context(), image, nil, useLogin)
		onWorker := worker.LoginsOfBuild(ctx, tc.stack, lent)(t.Context(), image, nil, useLogin)
		if (onManager == nil) != tc.want || (onWorker == nil) != tc.want {
			t.Errorf("building with %+v: got %v on a manager, and %v on a worker", tc, onManager, onWorker)
		}
		if worker.LoginsOfBuild(ctx, tc.stack, lent)(t.Context(), "r.test/other/web", nil, useLogin) == nil {
			t.Errorf("building with %+v: a base outside the prefix got the login", tc)
		}
	}
}

func TestOperatorsCannotNameWhatOthersHavePulled(t *testing.T) {
	c, s, _ := newControlWithLogin(t)
	for i, tc := range []struct {
		stack, image, auth string
		want               bool
	}{
		{"shop", "r.test/acme/web:1", "", true},
		{"blog", "r.test/acme/web:1", "", false},
		{"blog", "r.test/acme/web@" + testDigest.String(), "", false},
		{"blog", "r.test/acme/web:1", encodedAuth("own"), true},
		{"blog", "r.test/acme/public:1", "", true},
		{"blog", "r.test/other/web:1", "", true},
	} {
		ctx := withGrant(t, cluster.Grant("operator:"+tc.stack))
		sp := spec(fmt.Sprint(tc.stack, "_", i), 1)
		sp.Labels = map[string]string{cluster.LabelStack: tc.stack}
		id := mustCreate(t, c, sp)
		old, _ := store.Get[*cluster.Service](s.Snapshot(), id)
		sp.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: tc.image}
		_, updateErr := c.UpdateService(ctx, old.ID, old.Version.Index, sp, control.UpdateOptions{EncodedAuth: tc.auth})

		sp.Name += "new"
		_, createErr := c.CreateService(ctx, sp, control.UpdateOptions{EncodedAuth: tc.auth})
		for _, err := range []error{updateErr, createErr} {
			if (err == nil) != tc.want || err != nil && !strings.Contains(err.Error(), "registry login --stack blog") {
				t.Errorf("%+v: got %v", tc, err)
			}
		}
	}
}

func TestNoLoginIsStoredForTheSwarmsOwnImages(t *testing.T) {
	c, s, _ := newControlWithLogin(t)
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(&cluster.Image{ID: testDigest.String(), Names: []string{"swarm.alt/shop/web"}}))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	sp := spec("web", 0)
	sp.TaskTemplate.ContainerSpec.Image = "swarm.alt/shop/web@" + testDigest.String()
	if _, err := c.CreateService(t.Context(), sp, control.UpdateOptions{EncodedAuth: encodedAuth("ci")}); err != nil {
		t.Fatal(err)
	}
	if n := s.Snapshot().Count(cluster.KindCredentials); n != 0 {
		t.Errorf("got %d records of credentials, want none", n)
	}
}

func TestAFollowerTriesALoginThatIsAMomentOld(t *testing.T) {
	const image = "r.test/acme/web"
	c, s := controltest.New(t, &privateRegistry{})
	c.Activate(&control.Manager{Store: s, ReadBarrier: func(ctx context.Context) error {
		_, err := s.Update(ctx, func(tx *store.Tx) error {
			tx.Write(store.Create(&cluster.RegistryLogin{Spec: shopLogin, Password: "canary1"}))
			return nil
		})
		return err
	}})

	err := c.TryLogins(t.Context(), image, nil, func(auth *registry.AuthConfig) error {
		_, err := new(privateRegistry).Resolve(t.Context(), image, auth)
		return err
	})
	if err != nil {
		t.Errorf("got %v, want the new login to be tried", err)
	}
}
