package volume

import (
	"context"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/volume"
)

// Usage returns each volume's size in bytes and its reference count. As in Docker, a volume backed by another file
// system has size -1. Unreferenced volumes count as reclaimable.
func (s *Store) Usage(ctx context.Context) *volume.DiskUsage {
	s.mu.Lock()
	var all []*entry
	for _, name := range slices.Sorted(maps.Keys(s.byName)) {
		all = append(all, s.byName[name])
	}
	s.mu.Unlock()

	u := &volume.DiskUsage{TotalCount: int64(len(all)), Items: []volume.Volume{}}
	for _, e := range all {
		if ctx.Err() != nil {
			break
		}

		v := s.toAPI(e)
		s.mu.Lock()
		users := int64(len(e.users))
		s.mu.Unlock()

		size := int64(-1)
		if !e.hasBacking() {
			size = int64(s.diskSize(e))
		}

		v.UsageData = &volume.UsageData{RefCount: users, Size: size}
		u.Items = append(u.Items, *v)
		if users > 0 {
			u.ActiveCount++
		}

		if size > 0 {
			u.TotalSize += size
			if users == 0 {
				u.Reclaimable += size
			}
		}
	}

	return u
}
