package store

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// RegistryLogins returns the swarm's logins that cover an image, whatever their stacks: the longest prefix first, and
// for one prefix the narrowest pattern of stacks.
func (s *Snapshot) RegistryLogins(image string) (found []*cluster.RegistryLogin) {
	if s.Count(cluster.KindRegistryLogin) == 0 {
		return nil
	}

	for l := range ListPrefix[*cluster.RegistryLogin](s, cluster.LoginRegistry(image)) {
		if l.Spec.CoversImage(image) {
			found = append(found, l)
		}
	}

	slices.SortStableFunc(found, func(a, b *cluster.RegistryLogin) int {
		byPrefix := cmp.Compare(len(b.Spec.Prefix), len(a.Spec.Prefix))
		return cmp.Or(byPrefix, cmp.Compare(narrowness(b.Spec.Stack), narrowness(a.Spec.Stack)))
	})
	return found
}

// narrowness ranks the patterns that can cover one stack: "", "s*", "shop*", "shop".
func narrowness(pattern string) int {
	if pattern != "" && !strings.HasSuffix(pattern, "*") {
		return math.MaxInt
	}
	return len(pattern)
}

// RegistryLoginFor returns the one login of the swarm with which a stack's services pull an image.
func (s *Snapshot) RegistryLoginFor(stack, image string) (*cluster.RegistryLogin, bool) {
	for _, l := range s.RegistryLogins(image) {
		if l.Spec.CoversStack(s.ParentOr(stack)) {
			return l, true
		}
	}
	return nil, false
}

// EncodedLogins returns the logins that a service has for an image, as X-Registry-Auth headers: its own, and the
// swarm's. Each may be "".
func (s *Snapshot) EncodedLogins(serviceID, image string) (own, ofSwarm string) {
	if c, ok := Get[*cluster.Credentials](s, serviceID); ok {
		own = c.Auth[cluster.Repository(image)]
	}

	if svc, ok := Get[*cluster.Service](s, serviceID); ok {
		if l, ok := s.RegistryLoginFor(svc.Spec.Labels[cluster.LabelStack], image); ok {
			ofSwarm = l.EncodedAuth()
		}
	}

	return own, ofSwarm
}
