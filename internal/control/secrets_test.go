package control_test

import (
	"bytes"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

// A secret's payload is stored only in SecretData, and inspect does not return it.
func TestSecretPayloadIsStoredSeparately(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	canary := []byte("canary-5b1e0c")
	id, err := c.CreateSecret(t.Context(), swarm.SecretSpec{Annotations: swarm.Annotations{Name: "pass"}, Data: canary})
	if err != nil {
		t.Fatal(err)
	}

	rec, _ := store.Get[*cluster.Secret](s.Snapshot(), id)
	b, err := store.Marshal(rec)
	if err != nil || bytes.Contains(b, canary) {
		t.Errorf("the record reveals the payload: %q, %v", b, err)
	}

	data, ok := store.Get[*cluster.SecretData](s.Snapshot(), id)
	if !ok || !bytes.Equal(data.Data, canary) {
		t.Fatal("the payload was not stored")
	}

	got, err := c.Secret(t.Context(), "pass")
	if err != nil || got.Spec.Data != nil {
		t.Errorf("inspect reveals the payload: %v", err)
	}
}

func TestAKeptSecretCanBeRemovedByItsID(t *testing.T) {
	w := newTwoStacks(t)
	w.put(store.Create(&cluster.Volume{ID: "gone_db", Owners: []string{cluster.StackOwner("gone")}}))
	labels := map[string]string{cluster.LabelStack: "gone"}
	spec := swarm.SecretSpec{Name: "gone_key", Labels: labels, Data: []byte("sesame")}
	id, err := w.CreateSecret(w.root, spec)
	w.want(err, "")

	w.want(w.KeepOrRemoveSecret(w.root, id, cluster.KeptForVolumes), "")
	w.wantText(errorOf(w.CreateSecret(w.root, spec)), "shoal secret rm gone_key")

	w.want(w.RemoveSecret(w.root, id), "")
	if _, stays := store.Get[*cluster.SecretData](w.store.Snapshot(), id); stays {
		t.Error("the secret's value has stayed, want it deleted")
	}
	w.want(errorOf(w.CreateSecret(w.root, spec)), "")
}

func TestDockersDeployKeepsTheSecretOfData(t *testing.T) {
	for mounts, isRefused := range map[string]bool{
		``: false,
		`{"Type":"volume","Source":"shop_data","Target":"/d"}`:                 true,
		`{"Type":"bind","Source":"/srv/shop","Target":"/d"}`:                   true,
		`{"Type":"volume","Source":"shop_data","Target":"/d","ReadOnly":true}`: false,
	} {
		w := newTwoStacks(t)
		labels := map[string]string{cluster.LabelStack: "shop"}
		spec := swarm.SecretSpec{Name: "shop_pw", Labels: labels, Data: []byte("a")}
		id, err := w.CreateSecret(w.root, spec)
		w.want(err, "")
		reference := `{"SecretID":"` + id + `","SecretName":"shop_pw","File":{"Name":"pw","UID":"0","GID":"0"}}`
		w.want(w.deploy(w.root, "shop_db", onContainer(`"Mounts":[`+mounts+`],"Secrets":[`+reference+`]`)), "")

		stored, _ := w.store.Snapshot().SecretByName(spec.Name)
		w.want(w.UpdateSecretAsDocker(w.root, id, stored.Version.Index, spec), "")

		spec.Data = []byte("b")
		err = w.UpdateSecretAsDocker(w.root, id, stored.Version.Index, spec)
		if isRefused {
			w.wantText(err, "only updates to Labels are allowed: secret shop_pw has another value")
			err = w.UpdateSecret(w.root, id, stored.Version.Index, spec)
		}
		w.want(err, "")
	}
}

func TestACleanupOfConfigsSparesTheRevisionsOfAStack(t *testing.T) {
	w := newTwoStacks(t)
	w.want(w.deploy(w.root, "shop_web", scaledTo(1)), "")
	create := func(stack string) string {
		labels := map[string]string{cluster.LabelStack: stack, cluster.LabelRevision: "1"}
		spec := swarm.ConfigSpec{Name: cluster.RevisionName(stack, 1), Labels: labels, Data: []byte("{}")}
		id, err := w.CreateConfig(w.root, spec)
		w.want(err, "")
		return id
	}

	w.wantText(w.RemoveConfig(w.root, create("shop")), "shoal config rm shop.revision.1")
	w.want(w.RemoveConfig(w.root, "shop.revision.1"), "")
	w.want(w.RemoveConfig(w.root, create("gone")), "")
}

func TestHowLongARemovalKeepsASecret(t *testing.T) {
	w := newTwoStacks(t)
	w.put(store.Create(&cluster.Volume{ID: "db", Name: "shop_db", Owners: []string{cluster.StackOwner("shop")}}))

	for _, c := range []struct {
		stack string
		mount mount.Mount
		want  string
	}{
		{"shop", mount.Mount{Type: mount.TypeVolume, Source: "shop_db"}, cluster.KeptForVolumes},
		{"shop", mount.Mount{Type: mount.TypeVolume, Source: "shop_nfs"}, cluster.KeptForOtherData},
		{"bank", mount.Mount{Type: mount.TypeBind, Source: "/srv/bank"}, cluster.KeptForOtherData},
		{"bank", mount.Mount{Type: mount.TypeBind, Source: "/srv/bank", ReadOnly: true}, ""},
		{"bank", mount.Mount{Type: mount.TypeBind, Source: "/var/run/docker.sock"}, ""},
	} {
		var spec swarm.ServiceSpec
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Mounts: []mount.Mount{c.mount}}
		secret := &cluster.Secret{}
		secret.Spec.Labels = map[string]string{cluster.LabelStack: c.stack}
		if got := control.KeptFor(w.store.Snapshot(), secret, []swarm.ServiceSpec{spec}); got != c.want {
			t.Errorf("stack %s with %+v: got %q, want %q", c.stack, c.mount, got, c.want)
		}
	}
}
