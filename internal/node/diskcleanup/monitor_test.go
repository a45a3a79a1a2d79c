package diskcleanup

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
	"shoal.dev/shoal/internal/lib/diskbudget"
)

// fakeDisk is an engine whose images take one percent of the disk each.
type fakeDisk struct {
	engine.Builder
	engine.KeptImages
	Storage

	prunes  int
	kept    []string // IDs of images whose blobs the node keeps
	other   int      // percent used by other data
	cache   int      // percent used by recent build cache
	images  []imagetypes.Summary
	using   []string // IDs of images in use
	refuse  string   // the image that cannot be removed
	removed []string // removed references, in order
}

// newMonitor returns a monitor of the disk, which has size bytes. The cluster state names every image.
func (d *fakeDisk) newMonitor(size int64, now *time.Time) *Monitor {
	return New(Config{
		Engine:       d,
		Builder:      d,
		Storage:      d,
		Kept:         d,
		Budget:       diskbudget.Budget{Shares: diskbudget.SharesOf(size), CleanupPercent: 80, FullPercent: 90},
		Measure:      func() (diskbudget.Disk, error) { return d.measure(size), nil },
		NextBackup:   func() diskbudget.Amount { return diskbudget.Amount{} },
		AskOldImages: func(context.Context, []string) ([]string, error) { return nil, nil },
		Now:          func() time.Time { return *now },
		Log:          slog.New(slog.DiscardHandler),
	})
}

func (d *fakeDisk) measure(size int64) diskbudget.Disk {
	used := size * int64(d.other+d.cache+len(d.images)) / 100
	return diskbudget.Disk{Size: size, Used: diskbudget.Amount{Bytes: used}, Free: diskbudget.Amount{Bytes: size - used}}
}

func (d *fakeDisk) KeptImageIDs(context.Context) ([]string, error) { return d.kept, nil }
func (*fakeDisk) IsReplaceable(_ context.Context, id string) bool  { return id != "built" }
func (*fakeDisk) Remove(context.Context, string, bool) error       { return errors.ErrUnsupported }

func (d *fakeDisk) BuildCache(context.Context) ([]build.CacheRecord, error) {
	return make([]build.CacheRecord, d.cache), nil
}

func (d *fakeDisk) PruneBuildCache(_ context.Context, o engine.PruneBuildOptions) (*build.CachePruneReport, error) {
	d.prunes++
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
	r := d.newMonitor(100<<30, &now)
	step := func(after time.Duration, other int, using []string, full int, gone ...string) {
		t.Helper()
		now, d.other, d.using, d.removed = now.Add(after), other, using, nil
		if err := r.check(t.Context(), diskbudget.Amount{}); err != nil {
			t.Fatal(err)
		}

		if !slices.Equal(d.removed, gone) || r.FullAt() != full {
			t.Errorf("removed %v, want %v; full: %d, want %d", d.removed, gone, r.FullAt(), full)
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
	r.cfg.Budget.CleanupPercent, r.cfg.Budget.FullPercent = 0, 0
	step(25*time.Hour, 97, used, 0) // both thresholds are disabled
}

// fakeLogs are kept logs that make up a fakeDisk's other data.
type fakeLogs struct{ disk *fakeDisk }

func (l fakeLogs) Shrink(enough func() bool) error {
	for !enough() {
		l.disk.other--
	}

	return nil
}

func TestKeptLogsMakeRoom(t *testing.T) {
	disk := &fakeDisk{other: 95}
	m := disk.newMonitor(100<<30, new(time.Now()))
	m.cfg.Logs = fakeLogs{disk: disk}
	if err := m.check(t.Context(), diskbudget.Amount{}); err != nil || disk.other != 80 || m.FullAt() != 0 {
		t.Errorf("%d%% used, full at %d, %v", disk.other, m.FullAt(), err)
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
		sizeMiB, other, cache int
		want                  string
	}{
		"room":                {20000, 77, 10, "cache 10, 2 images, full at 0"},
		"the cache is enough": {20000, 77, 14, "cache 0, 2 images, full at 0"},
		"nothing is enough":   {20000, 92, 3, "cache 0, 1 images, full at 93"},
		"a small disk":        {1550, 77, 3, "cache 0, 1 images, full at 0"},
		"a small, full disk":  {1550, 83, 3, "cache 0, 1 images, full at 84"},
	} {
		d, now := &fakeDisk{images: []imagetypes.Summary{{ID: "old"}}}, time.Now()
		m := d.newMonitor(int64(tt.sizeMiB)<<20, &now)
		if err := m.checkIfDue(t.Context()); err != nil {
			t.Fatal(err)
		}

		d.other, d.cache = tt.other, tt.cache
		d.images = append(d.images, imagetypes.Summary{ID: "just pulled"})
		err := m.checkIfDue(t.Context())
		got := fmt.Sprintf("cache %d, %d images, full at %d", d.cache, len(d.images), m.FullAt())
		if got != tt.want || err != nil {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, tt.want)
		}
	}
}

func TestDiskMonitorTrimsOldImagesOnAnEmptyDisk(t *testing.T) {
	d := &fakeDisk{images: []imagetypes.Summary{{ID: "built"}, {ID: "named"}, {ID: "a", RepoTags: []string{"a:1"}}}}
	for i := range diskbudget.MaxOldImages + 2 {
		d.images = append(d.images, imagetypes.Summary{ID: fmt.Sprint("old", i), Created: int64(i + 1)})
	}

	now := time.Now()
	m := d.newMonitor(100<<30, &now)
	step := func(after time.Duration, managerErr error, want ...string) {
		t.Helper()
		now = now.Add(after)
		m.cfg.AskOldImages = func(_ context.Context, ids []string) ([]string, error) {
			return slices.DeleteFunc(ids, func(id string) bool { return id == "named" }), managerErr
		}
		if err := m.checkIfDue(t.Context()); err != nil || !slices.Equal(d.removed, want) {
			t.Errorf("removed %v, want %v; %v", d.removed, want, err)
		}
	}

	step(0, nil)
	step(59*time.Minute, nil)
	step(time.Hour, errdefs.ErrNotFound) // an older manager
	step(time.Hour, nil, "old0", "old1")
}

func TestDiskMonitorMakesRoomWithoutHarmingARollback(t *testing.T) {
	d := &fakeDisk{other: 60, cache: 15, kept: []string{"kept", "built"}, images: []imagetypes.Summary{
		{ID: "kept", RepoDigests: []string{"swarm.alt/kept@1"}},
		{ID: "built", RepoDigests: []string{"swarm.alt/built@1"}},
		{ID: "pulled", RepoDigests: []string{"pulled@1"}},
	}}
	now := time.Now()
	m := d.newMonitor(100<<30, &now)

	for _, tt := range []struct {
		gib  int64
		want string
	}{
		{12, "cache 15 after 0 prunes, removed []"},
		{20, "cache 0 after 3 prunes, removed []"},
		{50, "cache 0 after 3 prunes, removed [swarm.alt/kept@1]"},
	} {
		now = now.Add(2 * minIdleTime)
		err := m.check(t.Context(), diskbudget.Amount{Bytes: tt.gib << 30})
		got := fmt.Sprintf("cache %d after %d prunes, removed %v", d.cache, d.prunes, d.removed)
		if got != tt.want || err != nil {
			t.Errorf("%d GiB: got %q and %v, want %q", tt.gib, got, err, tt.want)
		}
	}
}

func TestDiskCleanupTakesOnlyContainersThatWereReplacedTwice(t *testing.T) {
	var containers []container.Summary
	for _, line := range []string{
		"a web.1 running v2", "b web.1 exited v2", "c web.1 exited v2", "d web.1 exited v1",
		"e web.1 exited swarm.alt/web", "f db.1 exited v1", "g db.1 exited v1", "h db.1 exited v1",
	} {
		f := strings.Fields(line)
		containers = append(containers, container.Summary{
			ID:      f[0],
			Labels:  map[string]string{"com.docker.swarm.task.id": f[0], "com.docker.swarm.task.name": f[1] + "." + f[0]},
			State:   container.ContainerState(f[2]),
			Image:   f[3],
			ImageID: f[3],
		})
	}

	if got, want := findReplacedTwice(containers), []string{"c", "e"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
