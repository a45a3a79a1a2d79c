package depends

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Need is a dependency whose service has been looked up.
type Need struct {
	Service   *cluster.Service
	Condition string
}

// ListNeeds returns the dependencies of a service, and theirs. A program often reaches its database only through a
// migration, which does not run again.
func ListNeeds(snap *store.Snapshot, s *cluster.Service) (needs []Need) {
	seen := map[string]bool{s.ID: true}
	for queue := []*cluster.Service{s}; len(queue) > 0; queue = queue[1:] {
		for _, d := range queue[0].Dependencies() {
			target, exists := snap.ResolveDependency(queue[0], d)
			if !exists || target.ID == s.ID {
				continue
			}

			needs = append(needs, Need{target, d.Condition})
			if !seen[target.ID] {
				seen[target.ID] = true
				queue = append(queue, target)
			}
		}
	}
	return needs
}
