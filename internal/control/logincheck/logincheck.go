// Package logincheck tries the swarm's registry credentials once a day. Shoal cannot know when they expire, and would
// otherwise find out only when a node needs an image.
package logincheck

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// scanInterval is how often the checker looks for credentials that are due. The first scan waits as long, so that
	// a series of elections does not cause a series of logins.
	scanInterval = 10 * time.Minute
	// checkInterval applies after the registry has accepted or refused, and retryInterval after any other result.
	checkInterval = 24 * time.Hour
	retryInterval = time.Hour
	loginTimeout  = 30 * time.Second
)

// LoginFunc logs in to a registry. It returns an Unauthorized error if the registry refuses the credentials.
type LoginFunc func(context.Context, *cluster.RegistryLogin) error

// Checker holds the results of the checks. Its zero value is ready, and it is safe for concurrent use.
type Checker struct {
	refused atomic.Pointer[map[string]bool]
}

type result struct {
	version uint64
	err     error
	dueAt   time.Time
}

func (r result) isConclusive() bool { return r.err == nil || errdefs.IsUnauthorized(r.err) }

// Refused tells for the key of each record whether its registry has refused it. A record has no entry until the
// registry has answered. The caller must not change the map.
func (c *Checker) Refused() map[string]bool {
	if refused := c.refused.Load(); refused != nil {
		return *refused
	}
	return nil
}

// Run checks the credentials in the store until ctx, which spans one term of leadership, is done.
func (c *Checker) Run(ctx context.Context, s *store.Store, login LoginFunc) {
	defer c.refused.Store(nil)

	var previous map[string]result
	for wait.Sleep(ctx, scanInterval) == nil {
		results, refused := map[string]result{}, map[string]bool{}
		for l := range store.List[*cluster.RegistryLogin](s.Snapshot()) {
			r := previous[l.Key()]
			if r.version != l.Version.Index || !time.Now().Before(r.dueAt) {
				r = check(ctx, l, login)
			}

			results[l.Key()] = r
			if r.isConclusive() {
				refused[l.Key()] = r.err != nil
			}
		}

		previous = results
		c.refused.Store(&refused)
	}
}

func check(ctx context.Context, l *cluster.RegistryLogin, login LoginFunc) result {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	r := result{version: l.Version.Index, err: login(ctx, l), dueAt: time.Now().Add(retryInterval)}
	if r.isConclusive() {
		r.dueAt = time.Now().Add(checkInterval)
	}
	return r
}
