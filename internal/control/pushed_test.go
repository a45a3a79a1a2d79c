package control_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

const listener = "ops.example.org:8443"

// newPushSwarm returns a swarm whose team's listener is [listener], and the context of an operator of shop.
func newPushSwarm(t *testing.T) (*imageSwarm, context.Context) {
	w := newImageSwarm(t)
	console := &cluster.Console{ID: cluster.SingletonID, Enabled: true, ServesAPI: true}
	console.Spec.Host, console.Spec.Port = "ops.example.org", 8443
	w.put(store.Create(console))
	return w, roles.WithPerson(t.Context(), roles.Person{Name: "ci", Grants: []cluster.Grant{"operator:shop"}})
}

// push records an image under a name below swarm.alt, and returns its ID.
func (w *imageSwarm) push(t *testing.T, name, content string) string {
	t.Helper()
	id := w.build("elsewhere", "", content, "amd64")
	push := control.Push{Name: "swarm.alt/" + name, Node: "node1id", Image: *w.stored["elsewhere "+id]}
	if err := w.PushImage(t.Context(), push); err != nil {
		t.Fatal(err)
	}
	return id
}

// wantAbsent checks that a request has failed as it does for an image that does not exist.
func wantAbsent(t *testing.T, err error) {
	t.Helper()
	if !errdefs.IsNotFound(err) || !strings.HasPrefix(err.Error(), "No such image: ") {
		t.Errorf("got %v; want no such image", err)
	}
}

func TestASpecThatNamesTheListenerIsPinnedFromTheRecords(t *testing.T) {
	w, operator := newPushSwarm(t)
	old := w.push(t, "shop/web:1", "old")
	pinned := "swarm.alt/shop/web:1@" + w.push(t, "shop/web:1", "new")
	w.build("node1id", "swarm.alt/shop/web:1", "old", "amd64") // an earlier pull on the manager
	login := base64.URLEncoding.EncodeToString([]byte(`{"username":"ci","password":"shoal_token"}`))

	for i, tt := range []struct{ ref, want string }{
		{listener + "/shop/web:1", pinned},
		{"swarm.alt/shop/web:1", pinned},
		{listener + "/shop/web:1@" + old, "swarm.alt/shop/web:1@" + old},
	} {
		for j, ctx := range []context.Context{t.Context(), operator} {
			s := spec(fmt.Sprintf("shop_s%d%d", i, j), 1)
			s.Labels = map[string]string{cluster.LabelStack: "shop"}
			c := s.TaskTemplate.ContainerSpec
			c.Image = tt.ref
			c.Labels = map[string]string{cluster.LabelPreStart: cluster.FormatHooks([]cluster.Hook{{Image: tt.ref}})}
			created, err := w.CreateService(ctx, s, control.UpdateOptions{EncodedAuth: login, QueryRegistry: true})
			if err != nil {
				t.Fatalf("%s: %v", tt.ref, err)
			}

			stored, _ := store.Get[*cluster.Service](w.store.Snapshot(), created.ID)
			got := slices.Collect(cluster.ImageRefs(&stored.Spec.TaskTemplate))
			if !slices.Equal(got, []string{tt.want, tt.want}) {
				t.Errorf("%s: got %q; want %s", tt.ref, got, tt.want)
			}

			found, err := w.DescribePushed(ctx, tt.ref)
			if err != nil || !strings.HasSuffix(tt.want, found.Descriptor.Digest.String()) {
				t.Errorf("the lookup of %s: got %v, %v; want %s", tt.ref, found, err, tt.want)
			}
		}
	}

	if count := w.store.Snapshot().Count(cluster.KindCredentials); count > 0 {
		t.Errorf("%d services give their nodes the client's token", count)
	}
	if img, ok := w.store.Snapshot().PushedImage("swarm.alt/shop/web:1@" + old); !ok || img.ID == old {
		t.Errorf("a pinned tag means %v; want its newest image", img)
	}
	if found, err := w.DescribePushed(operator, "ops.example.org/shop/web:1"); found != nil || err != nil {
		t.Errorf("another port: got %v, %v; want it left to the engine", found, err)
	}
}

func TestAnotherStacksPushedImageIsAbsent(t *testing.T) {
	w, operator := newPushSwarm(t)
	id := w.push(t, "blog/web:1", "private")

	for _, name := range []string{"blog/web:1", "blog/web@" + id, "shop/web@" + id} {
		for _, ref := range []string{listener + "/" + name, "swarm.alt/" + name} {
			if found, err := w.DescribePushed(operator, ref); !errdefs.IsNotFound(err) {
				t.Errorf("the lookup of %s: got %v, %v; want NotFound", ref, found, err)
			}

			s := spec("shop_new", 1)
			s.Labels, s.TaskTemplate.ContainerSpec.Image = map[string]string{cluster.LabelStack: "shop"}, ref
			_, err := w.CreateService(operator, s, control.UpdateOptions{QueryRegistry: true})
			if !errdefs.IsNotFound(err) || strings.Contains(err.Error(), id) != strings.Contains(ref, id) {
				t.Errorf("a service with %s: got %v; want NotFound", ref, err)
			}
		}
	}
}
