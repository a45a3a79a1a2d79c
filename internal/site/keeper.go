package site

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dnszone"
	"shoal.dev/shoal/internal/store"
)

const (
	// operationTimeout bounds one edit of the zone, and one write to the store.
	operationTimeout = 12 * time.Second
	// pollInterval is how often the services are checked between renewals.
	pollInterval = time.Second
	// batchSize is how many names share a request, since providers limit the rate of requests.
	batchSize          = 20
	maxParallelBatches = 4
)

var errLeaseLost = errors.New("the provider accepted this site's lease, but the zone does not have it: " +
	"check that the provider manages this zone, and that nothing else rewrites it")

// nameState holds the outcome of a name's rounds.
type nameState struct {
	view    view
	viewAt  time.Time // the start of the last round that succeeded
	failure error     // of the last round
}

// zoneKeeper renews this site's leases in one zone, under one version of its settings.
type zoneKeeper struct {
	*Publisher
	spec cluster.DNSZoneSpec

	mu      sync.Mutex
	names   map[string]nameState
	addrErr error // why the site's addresses are unknown; the leases then keep theirs
}

// round holds the inputs of one renewal of all names.
type round struct {
	began   time.Time
	self    lease
	intents map[string]intent
}

func (k *zoneKeeper) run(ctx context.Context) {
	var last map[string]intent
	var due time.Time
	for ctx.Err() == nil {
		now, intents := time.Now(), intentsFor(k.Store.Snapshot(), k.spec.Name)
		if !now.Before(due) || !maps.Equal(intents, last) {
			if err := k.runRound(ctx, intents); err != nil && ctx.Err() == nil {
				k.Log.Warn("cannot record the names of a DNS zone", "zone", k.spec.Name, "error", err)
			}

			last = intents
			due = now.Add(k.untilNextRound())
		}

		select {
		case <-time.After(min(time.Until(due), pollInterval)):
		case <-ctx.Done():
		}
	}
}

// untilNextRound returns a time with jitter, so that two sites do not keep writing at the same moment.
func (k *zoneKeeper) untilNextRound() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()

	wait := renewalInterval(k.spec.TTL)
	wait -= rand.N(wait / 5)
	for _, s := range k.names {
		if s.failure == nil {
			wait = s.view.untilExpiry(wait)
		}
	}

	return wait
}

// runRound renews or withdraws every name. It returns only errors of the store.
func (k *zoneKeeper) runRound(ctx context.Context, intents map[string]intent) error {
	if len(intents) == 0 {
		return nil
	}

	r := round{began: time.Now(), self: k.ownLease(ctx), intents: intents}
	names := slices.Sorted(maps.Keys(intents))

	// A store that takes no writes must not cost the site its leases.
	err := k.recordPublished(ctx, names)

	var group errgroup.Group
	group.SetLimit(maxParallelBatches)
	for _, batch := range k.splitIntoBatches(names) {
		group.Go(func() error {
			k.renewBatch(ctx, r, batch)
			if s := k.stateOf(batch[0]); s.failure == nil && s.view.rounds == 1 {
				k.renewBatch(ctx, r, batch) // the first read may have shown a wildcard, which the lease now hides
			}
			return nil
		})
	}
	_ = group.Wait()

	return cmp.Or(err, k.recordPublished(ctx, k.forgetWithdrawn(intents)))
}

func (k *zoneKeeper) ownLease(ctx context.Context) lease {
	snap := k.Store.Snapshot()
	addrs, err := siteAddrs(ctx, snap, k.spec)

	k.mu.Lock()
	defer k.mu.Unlock()

	k.addrErr = err
	return lease{holder: holderOf(k.spec.Site, snap.Swarm()), ttl: k.spec.TTL, addrs: addrs}
}

// splitIntoBatches gives each new or failing name a batch of its own, since one refusal fails a whole batch.
func (k *zoneKeeper) splitIntoBatches(names []string) [][]string {
	var proven []string
	var singles [][]string
	for _, name := range names {
		if s := k.stateOf(name); s.view.rounds > 0 && s.failure == nil {
			proven = append(proven, name)
		} else {
			singles = append(singles, []string{name})
		}
	}

	return append(slices.Collect(slices.Chunk(proven, batchSize)), singles...)
}

// renewBatch edits the zone and keeps the outcome.
func (k *zoneKeeper) renewBatch(ctx context.Context, r round, names []string) {
	views, err := k.editZone(ctx, r, names)

	k.mu.Lock()
	defer k.mu.Unlock()

	for i, name := range names {
		s := k.names[name]
		if err != nil && s.failure == nil && ctx.Err() == nil {
			k.Log.Warn("cannot renew a DNS lease", "name", name, "error", err)
		}
		if err == nil && !slices.Equal(union(s.view.addrs), union(views[i].addrs)) {
			k.Log.Info("the addresses of a DNS name changed", "name", name, "addresses", views[i].addrs)
		}

		s.failure = err
		if err == nil {
			s = nameState{view: views[i], viewAt: r.began}
		}
		k.names[name] = s
	}
}

func (k *zoneKeeper) editZone(ctx context.Context, r round, names []string) ([]view, error) {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()

	provider, err := k.OpenZone(k.spec)
	if err != nil {
		return nil, err
	}

	var keys []dnszone.Key
	for _, name := range names {
		keys = append(keys, keysOf(name)...)
	}

	views := make([]view, len(names))
	return views, dnszone.Edit(ctx, provider, keys, func(sets []dnszone.Set) (all []dnszone.Change) {
		setsByName := slices.Collect(slices.Chunk(sets, len(keys)/len(names)))
		for i, name := range names {
			s := k.stateOf(name)
			next, changes := s.view.plan(r.self, r.intents[name], setsByName[i], s.observedTime(r))
			views[i] = next
			all = append(all, changes...)
		}
		return all
	})
}

// observedTime returns for how long, since the last round, the zone is known to have accepted renewals.
func (s nameState) observedTime(r round) time.Duration {
	if s.failure != nil {
		return 0
	}
	return min(r.began.Sub(s.viewAt), renewalInterval(r.self.ttl))
}

// forgetWithdrawn drops the names whose records are gone, and returns the others, sorted.
func (k *zoneKeeper) forgetWithdrawn(intents map[string]intent) []string {
	k.mu.Lock()
	defer k.mu.Unlock()

	maps.DeleteFunc(k.names, func(name string, s nameState) bool {
		return intents[name] == withdraw && s.failure == nil
	})
	return slices.Sorted(maps.Keys(k.names))
}

func (k *zoneKeeper) recordPublished(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()

	_, err := k.Store.Update(ctx, func(tx *store.Tx) error {
		zone, ok := store.Get[*cluster.DNSZone](tx.Snapshot, k.spec.Name)
		if ok && !slices.Equal(zone.Published, names) {
			zone = new(*zone)
			zone.Published = names
			tx.Write(store.PutState(zone))
		}
		return nil
	})
	return err
}

func (k *zoneKeeper) stateOf(name string) nameState {
	k.mu.Lock()
	defer k.mu.Unlock()

	return k.names[name]
}

func (k *zoneKeeper) describe(name string) cluster.DNSName {
	k.mu.Lock()
	defer k.mu.Unlock()

	s := k.names[name]
	out := s.view.describe(time.Since(s.viewAt))
	if err := cmp.Or(s.failure, k.addrErr); err != nil {
		out.Problem = err.Error()
	} else if s.view.leaseLost {
		out.Problem = errLeaseLost.Error()
	}

	return out
}
