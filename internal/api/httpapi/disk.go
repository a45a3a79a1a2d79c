package httpapi

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/engine"
)

// diskUsageResponse is the response to GET /system/df. It combines the format of API 1.52 with the top-level lists of
// older versions.
type diskUsageResponse struct {
	system.DiskUsage
	LayersSize *int64               `json:",omitempty"`
	Images     *[]image.Summary     `json:",omitempty"`
	Containers *[]container.Summary `json:",omitempty"`
	Volumes    *[]volume.Volume     `json:",omitempty"`
	BuildCache *[]build.CacheRecord `json:",omitempty"`
}

func (a *api) diskUsage(c *call) error {
	o := engine.DiskUsageOptions{Containers: true, Images: true, Volumes: true}
	builds := true
	if types, ok := c.query["type"]; ok && c.versionAtLeast(42) {
		o, builds = engine.DiskUsageOptions{}, false
		for _, t := range types {
			switch system.DiskUsageObject(t) {
			case system.ContainerObject:
				o.Containers = true
			case system.ImageObject:
				o.Images = true
			case system.VolumeObject:
				o.Volumes = true
			case system.BuildCacheObject:
				builds = true
			default:
				return invalidArgument("unknown object type: %s", t)
			}
		}
	}

	verbose, legacy := true, true
	if v := c.query.Get("verbose"); v != "" && c.versionAtLeast(52) {
		var err error
		verbose, err = strconv.ParseBool(v)
		if err != nil {
			return invalidArgument("invalid value for verbose: %s", v)
		}

		legacy = false
	}

	u, err := a.Disk.DiskUsage(c.Context(), o)
	if err != nil {
		return err
	}

	var cache []build.CacheRecord
	if builds && a.Builder != nil {
		cache, err = a.Builder.BuildCache(c.Context())
		if err != nil {
			return err
		}
	}

	return c.writeJSON(http.StatusOK, newDiskUsageResponse(*u, cache, builds, verbose, legacy, c.versionAtLeast(52)))
}

// newDiskUsageResponse converts u to the response format. builds includes the build cache. legacy adds the top-level
// lists of older versions. totals adds the summaries of API 1.52, which list their items only if verbose is set and
// legacy is not.
func newDiskUsageResponse(
	u system.DiskUsage,
	cache []build.CacheRecord,
	builds, verbose, legacy, totals bool,
) *diskUsageResponse {
	r := &diskUsageResponse{}
	items := verbose && !legacy
	if usage := u.ImageUsage; usage != nil {
		sum := *usage
		for n := range sum.Items {
			sum.Items[n].Manifests = nil
			fillImage(&sum.Items[n])
		}

		if legacy {
			all := nonNil(sum.Items)
			r.Images = &all
			r.LayersSize = &sum.TotalSize
		}

		if !items {
			sum.Items = nil
		}

		r.ImageUsage = &sum
	}

	if usage := u.ContainerUsage; usage != nil {
		sum := *usage
		if legacy {
			all := nonNil(sum.Items)
			r.Containers = &all
		}

		if !items {
			sum.Items = nil
		}

		r.ContainerUsage = &sum
	}

	if usage := u.VolumeUsage; usage != nil {
		sum := *usage
		if legacy {
			all := nonNil(sum.Items)
			r.Volumes = &all
		}

		if !items {
			sum.Items = nil
		}

		r.VolumeUsage = &sum
	}

	if builds {
		r.BuildCacheUsage = summarizeBuildCache(cache)
		if legacy {
			all := nonNil(cache)
			r.BuildCache = &all
		}

		if !items {
			r.BuildCacheUsage.Items = nil
		}
	}

	if !totals {
		r.DiskUsage = system.DiskUsage{}
	}

	return r
}

// summarizeBuildCache totals the build cache. Records shared with images add no size, because pruning the cache would
// not free them.
func summarizeBuildCache(cache []build.CacheRecord) *build.DiskUsage {
	u := &build.DiskUsage{Items: cache, TotalCount: int64(len(cache))}
	for _, r := range cache {
		if r.Shared {
			continue
		}

		u.TotalSize += r.Size
		if r.InUse {
			u.ActiveCount++
		} else {
			u.Reclaimable += r.Size
		}
	}

	return u
}

// DiskReporter explains what uses the node's disk.
type DiskReporter interface {
	ReportDisk(ctx context.Context) (*shoalapi.DiskReport, error)
}

// diskReportTimeout is enough to visit millions of files.
const diskReportTimeout = 10 * time.Minute

func (a *api) diskReportRoute() route {
	with := requireBackend(a.DiskReport != nil, "disk usage reports")
	return get(shoalapi.PathDisk, with(serveResult(a.DiskReport, DiskReporter.ReportDisk))).
		withTimeout(diskReportTimeout).
		describe("getDiskUsage", "Measures the node's data directory, by category and by stack").
		returns(shoalapi.DiskReport{}).worksOnAnyNode()
}
