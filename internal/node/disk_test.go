package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	imagetypes "github.com/moby/moby/api/types/image"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
)

// fakeDisk is an engine whose images take one percent of the disk each.
type fakeDisk struct {
	other   int // percent used by other data
	cache   int // percent used by recent build cache
	images  []imagetypes.Summary
	using   []string // IDs of images in use
	refuse  string   // the image that cannot be removed
	removed []string // removed references, in order
}

func (d *fakeDisk) used() (int, error) { return d.other + d.cache + len(d.images), nil }

func (d *fakeDisk) PruneBuildCache(_ context.Context, o engine.PruneBuildOptions) (*build.CachePruneReport, error) {
	if o.Unused == 0 {
		d.cache = 0
	}
	return &build.CachePruneReport{}, nil
}

func (d *fakeDisk) List(_ context.Context, o engine.ListOptions) ([]container.Summary, error) {
	if !o.All {
		return nil, errors.New("stopped containers use their images, too")
	}
	var out []container.Summary
	for _, id := range d.using {
		out = append(out, container.Summary{ImageID: id})
	}
	return out, nil
}

func (d *fakeDisk) Images(context.Context, engine.ImageListOptions) ([]imagetypes.Summary, error) {
	return slices.Clone(d.images), nil
}

// InspectImage reports every image except "built" as pulled.
func (d *fakeDisk) InspectImage(
	_ context.Context,
	id string,
	_ *ocispec.Platform,
) (*imagetypes.InspectResponse, error) {
	if id == "built" {
		return &imagetypes.InspectResponse{}, nil
	}
	return &imagetypes.InspectResponse{
		Identity: &imagetypes.Identity{Pull: []imagetypes.PullIdentity{{Repository: id}}},
	}, nil
}

// RemoveImage mimics the engine: a repository's last tag also removes its digest, and the last reference removes the
// image.
func (d *fakeDisk) RemoveImage(_ context.Context, ref string, force bool) ([]imagetypes.DeleteResponse, error) {
	at := slices.IndexFunc(d.images, func(i imagetypes.Summary) bool {
		return i.ID == ref || slices.Contains(i.RepoTags, ref) || slices.Contains(i.RepoDigests, ref)
	})
	if at < 0 {
		return nil, errdefs.ErrNotFound
	}

	i := &d.images[at]
	if force || ref == d.refuse || i.ID == ref && len(i.RepoTags)+len(i.RepoDigests) > 1 {
		return nil, errors.New("conflict")
	}

	d.removed = append(d.removed, ref)
	repo := func(name string) string { return name[:strings.IndexAny(name, ":@")] }
	i.RepoTags = slices.DeleteFunc(slices.Clone(i.RepoTags), func(t string) bool { return t == ref })
	i.RepoDigests = slices.DeleteFunc(slices.Clone(i.RepoDigests), func(g string) bool {
		return g == ref || i.ID != ref && repo(g) == repo(ref) &&
			!slices.ContainsFunc(i.RepoTags, func(t string) bool { return repo(t) == repo(g) })
	})
	if i.ID == ref || len(i.RepoTags)+len(i.RepoDigests) == 0 {
		d.images = slices.Delete(d.images, at, at+1)
	}

	return nil, nil
}

func TestDiskMonitor(t *testing.T) {
	d := &fakeDisk{other: 60, images: []imagetypes.Summary{
		{ID: "used", RepoTags: []string{"used:1"}},
		{ID: "two", RepoTags: []string{"two:1", "two:2"}, RepoDigests: []string{"two@2"}},
		{ID: "one", RepoTags: []string{"one:1"}},
		{ID: "untagged"},
	}}
	now := time.Now()
	r := &diskMonitor{
		cleanupPercent: 80,
		fullPercent:    90,
		engine:         d,
		used:           d.used,
		now:            func() time.Time { return now },
		log:            slog.New(slog.DiscardHandler),
	}
	step := func(after time.Duration, other int, using []string, full int, gone ...string) {
		t.Helper()
		now, d.other, d.using, d.removed = now.Add(after), other, using, nil
		if err := r.check(t.Context()); err != nil {
			t.Fatal(err)
		}

		if !slices.Equal(d.removed, gone) || r.diskFull() != full {
			t.Errorf("removed %v, want %v; full: %d, want %d", d.removed, gone, r.diskFull(), full)
		}
	}
	used := []string{"used"}
	step(0, 60, append(used, "one"), 0)
	step(time.Hour, 85, used, 0)    // nothing has been idle long enough; "one" becomes idle
	step(23*time.Hour, 78, used, 0, // 82 percent: the two longest idle images go
		"two:1", "two:2", "untagged")
	step(time.Hour, 80, used, 0, "one:1")
	step(48*time.Hour, 85, used, 0) // images in use stay
	step(time.Hour, 90, used, 91)
	step(time.Hour, 95, used, 91) // still reports the usage at which it became full
	step(time.Hour, 89, used, 91) // 90: not low enough
	step(time.Hour, 84, used, 0)
	step(time.Hour, 89, used, 0) // 90 is not above
	d.images = append(d.images, imagetypes.Summary{ID: "a", RepoTags: []string{"a:1"}},
		imagetypes.Summary{ID: "b", RepoTags: []string{"b:1"}})
	d.refuse = "a:1"
	step(time.Hour, 70, nil, 0)
	step(25*time.Hour, 78, used, 0, "b:1") // a container has just started using "a"
	// An image pinned by services has no tag and may come from two repositories.
	d.images, d.refuse = append(d.images, imagetypes.Summary{
		ID:          "pinned",
		RepoDigests: []string{"mirror/pinned@1", "pinned@1"},
	}), ""
	d.using = append(used, "a")
	step(time.Hour, 70, d.using, 0)
	step(25*time.Hour, 85, d.using, 0, "mirror/pinned@1", "pinned@1")

	d.images = []imagetypes.Summary{{ID: "built"}, {ID: "new1"}, {ID: "new2"}}
	step(time.Minute, 70, nil, 0)
	step(time.Hour, 88, nil, 0, "new1")     // recent images go before tasks are refused
	step(25*time.Hour, 95, nil, 96, "new2") // the only copy of an image stays

	d.images = append(d.images, imagetypes.Summary{ID: "used"})
	r.cleanupPercent, r.fullPercent = 0, 0
	step(25*time.Hour, 97, used, 0) // both thresholds are disabled
}

func TestDiskUsed(t *testing.T) {
	if used, err := diskUsed(t.TempDir()); err != nil || used < 0 || used > 100 {
		t.Errorf("%d%%, %v", used, err)
	}
	if _, err := diskUsed("/does/not/exist"); err == nil {
		t.Error("no error for a missing directory")
	}
}

// fakeLogs are kept logs that make up a fakeDisk's other data.
type fakeLogs struct {
	LogStore
	disk *fakeDisk
}

func (l fakeLogs) Shrink(enough func() bool) error {
	for !enough() {
		l.disk.other--
	}

	return nil
}

func TestKeptLogsMakeRoom(t *testing.T) {
	disk := &fakeDisk{other: 95}
	m := &diskMonitor{
		cleanupPercent: 80,
		fullPercent:    90,
		engine:         disk,
		logs:           fakeLogs{disk: disk},
		used:           disk.used,
		now:            time.Now,
	}
	if err := m.check(t.Context()); err != nil || disk.other != 80 || m.diskFull() != 0 {
		t.Errorf("%d%% used, full at %d, %v", disk.other, m.diskFull(), err)
	}
}

func TestDiskCleanupTakesOnlyFetchedCopiesOfTheSwarm(t *testing.T) {
	const fetched = "swarm.alt/app@sha256:1"
	for want, img := range map[string]imagetypes.Summary{
		"fetched":  {RepoDigests: []string{fetched}},
		"tagged":   {RepoDigests: []string{fetched}, RepoTags: []string{"swarm.alt/app:1"}},
		"own too":  {RepoDigests: []string{fetched, "app@sha256:1"}},
		"dangling": {},
	} {
		if got := isSwarmsCopy(img); got != (want == "fetched") {
			t.Errorf("%s: got %t", want, got)
		}
	}
}

func TestDiskMonitorClearsTheBuildCacheFirst(t *testing.T) {
	for name, tt := range map[string]struct {
		buildPercent, other, cache int
		want                       string
	}{
		"room":                {95, 77, 10, "cache 10, 2 images, full at 0"},
		"the cache is enough": {95, 77, 14, "cache 0, 2 images, full at 0"},
		"nothing is enough":   {95, 92, 3, "cache 0, 1 images, full at 93"},
		"a small disk":        {83, 77, 3, "cache 0, 1 images, full at 0"},
		"a small, full disk":  {83, 83, 3, "cache 0, 1 images, full at 84"},
	} {
		d, now := &fakeDisk{images: []imagetypes.Summary{{ID: "old"}}}, time.Now()
		m := &diskMonitor{
			cleanupPercent: 80,
			fullPercent:    90,
			buildPercent:   tt.buildPercent,
			builder:        d,
			engine:         d,
			used:           d.used,
			now:            func() time.Time { return now },
			log:            slog.New(slog.DiscardHandler),
		}
		if err := m.checkIfDue(t.Context()); err != nil {
			t.Fatal(err)
		}

		d.other, d.cache = tt.other, tt.cache
		d.images = append(d.images, imagetypes.Summary{ID: "just pulled"})
		err := m.checkIfDue(t.Context())
		got := fmt.Sprintf("cache %d, %d images, full at %d", d.cache, len(d.images), m.diskFull())
		if got != tt.want || err != nil {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, tt.want)
		}
	}
}
