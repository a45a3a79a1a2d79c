package inprocess

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/containerd/containerd/v2/pkg/namespaces"
	bolt "go.etcd.io/bbolt"

	"shoal.dev/shoal/internal/lib/durable/boltcheck"
	"shoal.dev/shoal/test/need"
)

func TestOnlyANewDatabaseGetsSmallPages(t *testing.T) {
	need.Root(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	for existing, want := range map[int]int{0: pageBytes, 4096: 4096} {
		root := t.TempDir()
		path := filepath.Join(root, "containerd/io.containerd.metadata.v1.bolt/meta.db")
		if existing > 0 {
			check(os.MkdirAll(filepath.Dir(path), 0o700))
			db, err := bolt.Open(path, 0o600, &bolt.Options{PageSize: existing})
			check(err)
			check(db.Close())
		}

		server, client, err := Start(t.Context(), root, t.TempDir(), "overlayfs")
		check(err)
		_, _, err = client.WithLease(namespaces.WithNamespace(t.Context(), "test"))
		check(err)
		check(server.db.View(func(tx *bolt.Tx) error {
			if got := tx.DB().Info().PageSize; got != want {
				t.Errorf("got pages of %d bytes, want %d", got, want)
			}
			return nil
		}))
		server.Stop()

		file, err := os.Open(path)
		check(err)
		check(boltcheck.Verify(file))
		check(file.Close())
	}
}
