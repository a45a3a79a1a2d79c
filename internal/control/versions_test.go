package control_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

// secretNames returns the sorted names of all secrets.
func secretNames(s *store.Store) []string {
	var out []string
	for x := range store.List[*cluster.Secret](s.Snapshot()) {
		out = append(out, x.Spec.Name)
	}
	slices.Sort(out)
	return out
}

func TestRotate(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	first := mustSecret(t, c, "pass")
	other := mustSecret(t, c, "other")
	for name, id := range map[string]string{"web": first, "api": first} {
		sp := spec(name, 1)
		sp.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{secretRef(other, "other", "o"),
			secretRef(id, "pass", "p")}
		mustCreate(t, c, sp)
	}

	mustCreate(t, c, spec("apart", 1))
	secretOf := func(sp *swarm.ServiceSpec) string { return sp.TaskTemplate.ContainerSpec.Secrets[1].SecretID }

	before := s.Index()
	same, err := c.RotateSecret(t.Context(), "pass", []byte("value of pass"))
	if err != nil || same.Updated || same.ID != first || same.Version != 1 || len(same.Services) != 0 ||
		s.Index() != before {
		t.Fatalf("the same bytes: %+v, %v", same, err)
	}

	r, err := c.RotateSecret(t.Context(), "pass", []byte("new"))
	if err != nil || !r.Updated || r.Version != 2 || len(r.Services) != 2 {
		t.Fatalf("%+v, %v", r, err)
	}

	if s.Index() != before+1 {
		t.Error("a rotation is more than one write")
	}

	if got := secretNames(s); !slices.Equal(got, []string{"other", "pass", "pass.v1"}) {
		t.Errorf("secrets %v", got)
	}

	web, _ := s.Snapshot().ServiceByName("web")
	apart, _ := s.Snapshot().ServiceByName("apart")
	if secretOf(&web.Spec) != r.ID || secretOf(web.PreviousSpec) != first || apart.PreviousSpec != nil {
		t.Errorf("web uses %s, previously %s; PreviousSpec of the unrelated service = %v",
			secretOf(&web.Spec), secretOf(web.PreviousSpec), apart.PreviousSpec)
	}

	vs, err := c.SecretVersions(t.Context(), first) // any version's ID lists them all
	if err != nil || len(vs) != 2 || vs[0].ID != r.ID || !vs[0].Current || vs[1].Name != "pass.v1" || vs[1].Current ||
		!slices.Equal(vs[0].Services, []string{"api", "web"}) || len(vs[1].Services) != 0 {
		t.Errorf("versions %+v, %v", vs, err)
	}

	// Roll back to the old version. The resulting spec must be valid in an update.
	if _, err := c.UpdateService(t.Context(), "web", web.Version.Index, swarm.ServiceSpec{}, control.UpdateOptions{Rollback: "previous"}); err != nil {
		t.Fatal(err)
	}

	got, _ := c.Service(t.Context(), "web", false)
	if secretOf(&got.Spec) != first {
		t.Errorf("after a rollback web has %s", secretOf(&got.Spec))
	}

	got.Spec.Labels = map[string]string{"a": "b"}
	if _, err := c.UpdateService(t.Context(), "web", got.Version.Index, got.Spec, control.UpdateOptions{}); err != nil {
		t.Errorf("an update of a service with an older version: %v", err)
	}

	if err := c.RemoveSecret(t.Context(), "pass.v1"); err == nil || !strings.Contains(err.Error(), "in use by the following service: web") {
		t.Errorf("removing the older version in use: %v", err)
	}

	// The next rotation also updates the service that rolled back, and skips a name that is taken.
	mustSecret(t, c, "pass.v2")
	r, err = c.RotateSecret(t.Context(), "pass", []byte("third"))
	if err != nil || r.Version != 4 || len(r.Services) != 2 || !slices.Contains(secretNames(s), "pass.v3") {
		t.Errorf("%+v, %v, %v", r, err, secretNames(s))
	}

	before = s.Index()
	for name, try := range map[string]func() error{
		"an older version": func() error { _, err := c.RotateSecret(t.Context(), "pass.v1", []byte("x")); return err },
		"nothing":          func() error { _, err := c.RotateSecret(t.Context(), "pass", nil); return err },
		"too much": func() error {
			_, err := c.RotateSecret(t.Context(), "pass", make([]byte, cluster.MaxSecretSize))
			return err
		},
		"unknown": func() error { _, err := c.RotateSecret(t.Context(), "gone", []byte("x")); return err },
	} {
		if err := try(); err == nil || s.Index() != before {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// `stack deploy` may change the data of its own config. Outside a stack, the same request gets Docker's error.
func TestStackDeployCreatesConfigVersion(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	labels := map[string]string{cluster.LabelStack: "shop"}
	configSpec := func(name, data string, l map[string]string) swarm.ConfigSpec {
		return swarm.ConfigSpec{Annotations: swarm.Annotations{Name: name, Labels: l}, Data: []byte(data)}
	}
	for name, l := range map[string]map[string]string{"shop_page": labels, "page": nil} {
		if _, err := c.CreateConfig(t.Context(), configSpec(name, "one", l)); err != nil {
			t.Fatal(err)
		}
	}

	sp := spec("shop_web", 1)
	first, _ := s.Snapshot().ConfigByName("shop_page")
	sp.TaskTemplate.ContainerSpec.Configs = []*swarm.ConfigReference{configRef(first.ID, "shop_page", "/page")}
	mustCreate(t, c, sp)
	plain, _ := s.Snapshot().ConfigByName("page")
	err := c.UpdateConfig(t.Context(), plain.ID, plain.Version.Index, configSpec("page", "two", nil))
	if !errdefs.IsInvalidArgument(err) || err.Error() != "only updates to Labels are allowed" {
		t.Errorf("a config of no stack: %v", err)
	}

	err = c.UpdateConfig(t.Context(), first.ID, first.Version.Index,
		configSpec("shop_page", "two", map[string]string{cluster.LabelStack: "other"}))
	if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "shoal config rm shop_page") {
		t.Errorf("another stack's deploy: %v", err)
	}

	if err := c.UpdateConfig(t.Context(), first.ID, first.Version.Index, configSpec("shop_page", "two", labels)); err != nil {
		t.Fatal(err)
	}

	now, _ := s.Snapshot().ConfigByName("shop_page")
	if now.ID == first.ID || string(now.Spec.Data) != "two" || now.Number != 2 {
		t.Errorf("now %+v", now)
	}

	web, _ := s.Snapshot().ServiceByName("shop_web")
	if web.Spec.TaskTemplate.ContainerSpec.Configs[0].ConfigID != first.ID || web.PreviousSpec != nil {
		t.Error("the deploy updates the service itself")
	}

	if err := c.UpdateConfig(t.Context(), now.ID, now.Version.Index, configSpec("shop_page", "two", labels)); err != nil {
		t.Fatal(err)
	}

	if again, _ := s.Snapshot().ConfigByName("shop_page"); again.ID != now.ID {
		t.Error("the same deploy again made a version")
	}
}

func TestARotationResumesOnlyAnEarlierRotation(t *testing.T) {
	r := newReleases(t)
	id := mustSecret(t, r.control, "key")
	withSecret := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{secretRef(id, "key", "key")}
		s.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Delay: time.Hour, Monitor: time.Hour}
	}
	rotate := func(value string, want swarm.UpdateState) {
		t.Helper()
		rotation, err := r.control.RotateSecret(t.Context(), "key", []byte(value))
		if err != nil {
			t.Fatal(err)
		}

		id = rotation.ID
		r.Settle()
		if got := r.service("web").UpdateStatus; got.State != want {
			t.Fatalf("after the value %q, got the status %+v, want %s", value, got, want)
		}
	}
	wantSecret := func(want string) {
		t.Helper()
		r.want("web.1=1 web.2=1")
		if got := r.task("web.1").Spec.ContainerSpec.Secrets[0].SecretID; got != want {
			t.Fatalf("got the secret %s, want %s", got, want)
		}
	}

	r.deploy("web", 1, two, withSecret)
	r.deploy("web", 2, two, withSecret)
	rotate("during", swarm.UpdateStateUpdating)
	r.exit("web.1", 1)
	rotate("good", swarm.UpdateStatePaused)
	r.want("web.1=2 web.2=1")
	r.rollBack("web")
	wantSecret(id)

	good := id
	rotate("bad", swarm.UpdateStateUpdating)
	r.exit("web.1", 1)
	rotate("mended", swarm.UpdateStateUpdating)
	r.rollBack("web")
	wantSecret(good)
}
