package restic

import (
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"shoal.dev/shoal/internal/cluster"
)

func TestALinkedDataDirIsSavedWhole(t *testing.T) {
	r, ctx := openFolder(t), t.Context()
	disk, link := filepath.Join(t.TempDir(), "-disk"), filepath.Join(t.TempDir(), DataDir)
	must(t, os.Rename(sampleTree(t), disk))
	must(t, os.Symlink(disk, link))
	shell(t, disk, "truncate -s 3M sparse")

	id, restored := save(t, r, link, "v", 0, true), emptyTree(t)
	must(t, r.ReadBack(ctx, id))
	must(t, r.Restore(ctx, id, restored, roomy))

	manifest, err := NewManifest(ctx, disk)
	must(t, err)
	must(t, manifest.Compare(ctx, restored))

	if all, err := r.List(ctx, cluster.BackupQuery{ID: id}); len(all) != 1 || all[0].Needs < 3<<20 {
		t.Errorf("got %+v, %v; want one backup that needs 3 MB", all, err)
	}
}

// serveCounted serves a copy of a folder's repository by S3. It adds snapshots that cannot be read, and counts the
// requests for snapshots.
func serveCounted(t *testing.T, dir string, padding int) (cluster.BackupAccess, *atomic.Int64) {
	bucket := s3mem.New()
	must(t, bucket.CreateBucket("bucket"))
	put := func(name, content string) error {
		_, err := bucket.PutObject("bucket", name, map[string]string{"Last-Modified": "Mon, 01 Jun 2020 00:00:00 GMT"},
			strings.NewReader(content), int64(len(content)), nil)
		return err
	}

	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}

		content, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		return put(name, string(content))
	}))
	for i := range padding {
		must(t, put(fmt.Sprintf("snapshots/%064x", i), "padding"))
	}

	reads, s3 := new(atomic.Int64), gofakes3.New(bucket).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/bucket/snapshots/") {
			reads.Add(1)
		}
		s3.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)

	return accessTo("s3:"+server.URL+"/bucket", "anna:secret"), reads
}

func TestARestoreReadsOnlyItsOwnSnapshot(t *testing.T) {
	folder, ctx := openFolder(t), t.Context()
	id := save(t, folder, sampleTree(t), "v", 0, true)
	access, reads := serveCounted(t, folder.access.Address, 10*largePlace)

	r := mustOpen(t, access)
	found, err := r.List(ctx, cluster.BackupQuery{ID: id, Volume: "db"})
	if len(found) != 1 || !found[0].Unchecked || found[0].Incomplete {
		t.Fatalf("got %+v, %v", found, err)
	}

	must(t, r.Restore(ctx, found[0].ID, emptyTree(t), roomy))
	if n := reads.Load(); n > 4 {
		t.Errorf("it read %d snapshots, want at most 4", n)
	}
}

func TestAListingReadsEachSnapshotOnce(t *testing.T) {
	folder := openFolder(t)
	save(t, folder, sampleTree(t), "v", 0, true)
	access, reads := serveCounted(t, folder.access.Address, 0)

	r, err := Open(access, t.TempDir())
	must(t, err)
	defer r.Close()

	for volume, want := range map[string]int{"db": 1, "other": 0} {
		if found, err := r.List(t.Context(), cluster.BackupQuery{Volume: volume}); len(found) != want || err != nil {
			t.Errorf("of %s: got %+v, %v; want %d", volume, found, err, want)
		}
	}

	if n := reads.Load(); n != 2 {
		t.Errorf("it read %d snapshots, want 2", n)
	}
}

func TestTheCacheLosesWhatIsGone(t *testing.T) {
	folder, cache := openFolder(t), t.TempDir()
	save(t, folder, sampleTree(t), "v", 0, true)
	list := func() {
		r, err := Open(folder.access, cache)
		must(t, err)
		defer r.Close()

		if found, err := r.List(t.Context(), cluster.BackupQuery{}); len(found) != 1 || err != nil {
			t.Fatalf("got %+v, %v", found, err)
		}
	}

	list()
	shell(t, cache, `for place in */snapshots; do mkdir -p $place/00; touch -d '31 days ago' $place/00/00forgotten; done
		removed=$(printf %064d 0); mkdir $removed; touch $removed/forgotten; touch -d '31 days ago' $removed`)
	list()
	if left := shell(t, cache, "find . -name '*forgotten'"); left != "" {
		t.Errorf("the cache still has %s", left)
	}
}

func TestAPlaceIsPrunedOnceForAllVolumes(t *testing.T) {
	r, keep := openFolder(t), cluster.Retention{Days: 1}
	must(t, r.Prune(t.Context(), "v", keep))

	// restic's prune deletes a pack that no index has.
	shell(t, r.access.Address, `mkdir -p data/00; echo x >data/00/$(printf %064d 0)`)
	must(t, r.Prune(t.Context(), "v2", keep))
	if left := shell(t, r.access.Address, "ls data/00"); !strings.Contains(left, "00000000") {
		t.Error("the second volume has pruned the place again")
	}
}

func FuzzDecodeSnapshots(f *testing.F) {
	f.Add(`[{"id":"a","tags":["shoal","id=v"]}]`)
	f.Add("null")
	f.Fuzz(func(_ *testing.T, text string) {
		_ = decodeSnapshots(strings.NewReader(text), func(s snapshot) { s.asBackup(false) })
	})
}
