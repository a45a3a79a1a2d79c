package control_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestWhichUpdatesForgetALostProtection(t *testing.T) {
	spec := cluster.BackupPlaceSpec{Name: "far", Address: "s3:s3.test/shop"}
	moved := cluster.BackupPlaceSpec{Name: "far", Address: "/backups"}
	for name, tt := range map[string]struct {
		request cluster.BackupPlaceRequest
		forgets bool
	}{
		"retention":  {cluster.BackupPlaceRequest{BackupPlaceSpec: spec, Keep: "7d"}, false},
		"acceptance": {cluster.BackupPlaceRequest{BackupPlaceSpec: spec, AcceptUnprotected: true}, true},
		"address":    {cluster.BackupPlaceRequest{BackupPlaceSpec: moved}, true},
	} {
		t.Run(name, func(t *testing.T) {
			c, s := newEdgeControl(t)
			lost := []cluster.BackupProtection{{Kind: cluster.ProtectionVersioning, Lapse: "it is suspended"}}
			writeChanges(t, s, store.Create(&cluster.BackupPlace{Spec: spec, Protections: lost}))

			prepare := func(cluster.BackupAccess, bool) (none cluster.BackupPlaceResult, _ error) { return none, nil }
			if _, err := c.PutBackupPlace(t.Context(), tt.request, false, prepare); err != nil {
				t.Fatal(err)
			}

			p, _ := store.Get[*cluster.BackupPlace](s.Snapshot(), "far")
			if forgets := len(p.Protections) == 0; forgets != tt.forgets {
				t.Errorf("got the protections %v, want them forgotten: %t", p.Protections, tt.forgets)
			}
		})
	}
}
