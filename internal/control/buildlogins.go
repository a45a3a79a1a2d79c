package control

import (
	"context"
	"slices"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/registryauth"
)

// maxLentLogins bounds the headers that a manager adds to a build's request.
const maxLentLogins = 16

// LendToBuild returns the swarm's logins for the bases of a stack's build, as X-Registry-Auth headers. It returns none
// on a worker, and to a person who may not deploy the stack.
func (c *Control) LendToBuild(ctx context.Context, stack string, bases []string) (lent []string) {
	m := c.manager.Load()
	if m == nil || roles.Require(ctx, roles.Deploy, stack) != nil {
		return nil
	}

	snap := m.Store.Snapshot()
	for _, image := range bases {
		l, ok := snap.RegistryLoginFor(stack, image)
		if ok && len(lent) < maxLentLogins && !slices.Contains(lent, l.EncodedAuth()) {
			lent = append(lent, l.EncodedAuth())
		}
	}

	return lent
}

// LoginsOfBuild returns the logins for the bases of a stack's build on this node. A manager looks the swarm's up for
// each image. A worker has only those that a manager has lent with the request.
func (c *Control) LoginsOfBuild(requestCtx context.Context, stack string, lent []string) engine.TryLogins {
	type login = *registry.AuthConfig
	return func(ctx context.Context, image string, own login, use func(login) error) error {
		logins := registryauth.OfRequest(own)
		candidates := slices.Concat(c.LendToBuild(requestCtx, stack, []string{image}), lent)
		if auth := closestLogin(candidates, image); auth != nil {
			logins = append(logins, registryauth.OfSwarm(auth))
		}

		return c.Helpers.Try(ctx, image, logins, use)
	}
}

// closestLogin returns the first of the swarm's logins with the longest prefix that covers the image, or nil.
func closestLogin(encoded []string, image string) (closest *registry.AuthConfig) {
	for _, header := range encoded {
		auth, err := authconfig.Decode(header)
		if err != nil || !(cluster.RegistryLoginSpec{Prefix: auth.ServerAddress}).CoversImage(image) {
			continue
		}

		if closest == nil || len(auth.ServerAddress) > len(closest.ServerAddress) {
			closest = auth
		}
	}

	return closest
}
