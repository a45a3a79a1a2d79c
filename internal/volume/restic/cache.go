package restic

import (
	"os"
	"path/filepath"
	"time"
)

// maxCacheAge is also the time after which restic's --cleanup-cache removes the cache of a place that is not used.
const maxCacheAge = 30 * 24 * time.Hour

// trimCache removes the snapshots that were cached long ago. restic drops the other files that a place has deleted, but
// version 0.14 keeps each snapshot for good. One that still exists is fetched again.
func trimCache(dir string) {
	places, _ := os.ReadDir(dir) // there is none at first
	for _, place := range places {
		snapshots := filepath.Join(dir, place.Name(), "snapshots")
		_ = filepath.Walk(snapshots, func(path string, f os.FileInfo, err error) error {
			if err == nil && !f.IsDir() && time.Since(f.ModTime()).Abs() > maxCacheAge {
				_ = os.Remove(path) // the next call tries again
			}
			return nil
		})
	}
}
