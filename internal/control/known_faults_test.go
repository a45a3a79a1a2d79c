//go:build known_faults

// These tests assert what the product should do and does not yet. Move each to the other tests once it passes.

package control_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// The fence skips a router whose rule is unchanged, although tls.domains adds names to it.
func TestAnOperatorAddsNoNamesByTLSDomains(t *testing.T) {
	w := newTwoStacks(t)
	site := []string{router("shop", "rule", "Host(`shop.test`)"), router("shop", "tls", "true")}
	w.want(w.deploy(w.anna, "shop_web", site...), "")

	more := append(site,
		router("shop", "tls.domains[0].main", "*.test.org"), router("shop", "tls.domains[0].sans", "bank.test"))
	if w.deploy(w.anna, "shop_new", append(more, router("shop", "rule", "Host(`new.test`)"))...) == nil {
		t.Fatal("a new router may have them too")
	}
	if w.deploy(w.anna, "shop_web", more...) == nil {
		t.Error("an operator added a wildcard and another stack's host name")
	}
}

// With shoal.data=any the task may start on another node, while the old home goes on backing up stale data.
func TestAnOperatorCannotPartAServiceFromItsBackups(t *testing.T) {
	w := newTwoStacks(t)
	w.put(store.Create(&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "offsite"}}))
	mounts := onContainer(`"Mounts":[{"Type":"volume","Source":"shop_db","Target":"/db",` +
		`"VolumeOptions":{"Labels":{"shoal.backup":"offsite"}}}]`)
	w.want(w.deploy(w.root, "shop_db", mounts), "")
	if w.deploy(w.anna, "shop_db", mounts, label("shoal.data", "any")) == nil {
		t.Error("an operator took a service away from its backed-up volume")
	}
}

// The home is gone and nobody has run `volume recover` yet. `node rm` protects only homes.
func TestTheNodeWithTheLastCopyIsNotRemoved(t *testing.T) {
	w := newTwoStacks(t)
	for _, id := range []string{"home", "copy"} {
		n := &cluster.Node{}
		n.ID, n.Spec.Role, n.Status.State = id, swarm.NodeRoleWorker, swarm.NodeStateDown
		w.put(store.Create(n))
	}
	w.put(store.Create(&cluster.Volume{
		ID:      "db",
		Name:    "db",
		Home:    "home",
		Epoch:   1,
		CopyOn:  []string{"copy"},
		Reports: map[string]cluster.VolumeReport{"copy": {Epoch: 1, CopyEpoch: 1, CopiedAt: time.Now()}},
	}))

	w.want(w.RemoveNode(w.root, "home", true), "")
	if w.RemoveNode(w.root, "copy", false) == nil {
		t.Error("node rm without --force removed the only data that is left")
	}
}
