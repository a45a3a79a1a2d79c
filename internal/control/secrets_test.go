package control_test

import (
	"bytes"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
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
