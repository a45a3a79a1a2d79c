package child

import (
	"path/filepath"
	"testing"

	"github.com/moby/buildkit/cache/metadata"
	"github.com/moby/buildkit/solver/bboltcachestorage"

	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

// The cache's files are BuildKit's, so an update of that module could make them unreadable.
func TestCacheFormat1(t *testing.T) {
	root := durabletest.Copy(t, "testdata/format-1")
	if id, err := loadWorkerID(root); err != nil || id != "jz0hlgbvmkawt8igjvmmuosmt" {
		t.Errorf("worker ID %q, %v", id, err)
	}

	keys, err := bboltcachestorage.NewStore(filepath.Join(root, "cache.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer keys.Close()

	count := 0
	if err := keys.Walk(func(string) error { count++; return nil }); err != nil || count == 0 {
		t.Errorf("%d cache keys, %v", count, err)
	}

	records, err := metadata.NewStore(filepath.Join(root, "metadata.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer records.Close()

	if all, err := records.All(); err != nil || len(all) == 0 {
		t.Errorf("%d cache records, %v", len(all), err)
	}
}
