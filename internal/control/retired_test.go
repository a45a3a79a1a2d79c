package control_test

import (
	"fmt"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/controltest"
)

func TestDeployDoesNotUndoARotation(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		manager, _ := store.Get[*cluster.Node](tx.Snapshot, "node1id")
		manager = manager.Clone().(*cluster.Node)
		manager.Level = cluster.Level
		tx.Write(store.PutBoth(manager))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	annotations := swarm.Annotations{Name: "s_page", Labels: map[string]string{cluster.LabelStack: "s"}}
	deploy := func(data string, refused bool) {
		t.Helper()
		old, _ := s.Snapshot().ConfigByName("s_page")
		spec := swarm.ConfigSpec{Annotations: annotations, Data: []byte(data)}
		err := c.UpdateConfig(t.Context(), old.ID, old.Version.Index, spec)
		if errdefs.IsFailedPrecondition(err) != refused || !refused && err != nil {
			t.Fatalf("deploying %s: got %v, want refused: %t", data, err, refused)
		}
	}
	rotate := func(data string) {
		t.Helper()
		if _, err := c.RotateConfig(t.Context(), "s_page", []byte(data)); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := c.CreateConfig(t.Context(), swarm.ConfigSpec{Annotations: annotations, Data: []byte("a")}); err != nil {
		t.Fatal(err)
	}

	// What a deploy has replaced may come back.
	deploy("b", false)
	deploy("a", false)

	// What a rotation has replaced does not, even when its version is gone and other deploys have followed.
	rotate("c")
	for old := range store.List[*cluster.Config](s.Snapshot()) {
		if old.VersionOf != "" {
			if err := c.RemoveConfig(t.Context(), old.ID); err != nil {
				t.Fatal(err)
			}
		}
	}
	deploy("a", true)
	deploy("d", false)
	deploy("a", true)

	// The file's value is remembered through any number of rotations.
	for range 2 {
		for i := range 40 {
			rotate(fmt.Sprint(i))
		}
		deploy("d", true)
		deploy("38", true)

		rotate("d")
		deploy("d", false)
	}
}

// Version 0.2.0 has recorded no lineage.
func TestRevisionTellsOfARotationWithoutLineage(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	spec := swarm.SecretSpec{Data: []byte("old")}
	spec.Name, spec.Labels = "s_pw", map[string]string{cluster.LabelStack: "s"}
	id, err := c.CreateSecret(t.Context(), spec)
	if err != nil {
		t.Fatal(err)
	}

	revision := swarm.ConfigSpec{Data: []byte("{}")}
	revision.Name, revision.Labels = "s.revision.1", map[string]string{"shoal.keeps": id}
	if _, err := c.CreateConfig(t.Context(), revision); err != nil {
		t.Fatal(err)
	}
	if _, err := c.RotateSecret(t.Context(), "s_pw", []byte("new")); err != nil {
		t.Fatal(err)
	}

	latest, _ := s.Snapshot().SecretByName("s_pw")
	latest = cluster.ShallowCopy(latest)
	latest.Lineage = cluster.Lineage{}
	writeChanges(t, s, store.PutBoth(latest))

	latest, _ = s.Snapshot().SecretByName("s_pw")
	if err := c.UpdateSecret(t.Context(), latest.ID, latest.Version.Index, spec); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("got %v, want a refusal", err)
	}
}
