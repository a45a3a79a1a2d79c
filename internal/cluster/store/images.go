package store

import "shoal.dev/shoal/internal/cluster"

// ImageByRef returns the swarm's image that a reference means: by its digest if it is below [cluster.SwarmImageHost],
// else by its tag.
func (s *Snapshot) ImageByRef(ref string) (*cluster.Image, bool) {
	if s.Count(cluster.KindImage) == 0 { // spares most swarms the parsing
		return nil, false
	}

	if id := cluster.SwarmImageID(ref); id != "" {
		return Get[*cluster.Image](s, id)
	}

	claim, ok := Get[*cluster.Claim](s, cluster.ClaimName(cluster.KindImage, cluster.ImageName(ref)))
	if !ok {
		return nil, false
	}
	return Get[*cluster.Image](s, claim.Owner)
}
