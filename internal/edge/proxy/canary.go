package proxy

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/edge/visitors"
)

// trialCookie, with a hash of the service's name, names the cookie that keeps a visitor on one side.
const trialCookie = "shoal-trial-"

// trial divides the backends of a service with canaries into the two sides between which requests are drawn.
//
// The leader's verdict holds only if nothing but chance decides a counted request's side. So a request that follows a
// sticky cookie is not drawn, only a first attempt counts, and a side that is drawn but has no usable task has failed.
type trial struct {
	share         float64 // the canaries' probability
	canaries, old side
	crowd         *visitors.Crowd
	cookie        string
}

// trialKey identifies a trial across configurations.
type trialKey struct{ service, version string }

func trialKeyOf(c *httproute.Config, service string) trialKey {
	key := trialKey{service: service}
	if addrs := c.Canaries[service].Addrs; len(addrs) > 0 {
		key.version = c.Tasks[addrs[0]].Version
	}
	return key
}

// assignCrowds gives each trial its visitors. Those in old go on.
func (t *table) assignCrowds(old map[trialKey]*visitors.Crowd) {
	t.crowds = map[trialKey]*visitors.Crowd{}
	for service := range t.config.Canaries {
		key := trialKeyOf(t.config, service)
		t.crowds[key] = cmp.Or(old[key], visitors.NewCrowd(rand.Uint64()))
	}
}

// newTrial returns a service's trial without backends. All edges derive the same cookies for it.
func (t *table) newTrial(service string) *trial {
	key := trialKeyOf(t.config, service)
	hash := func(s string) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(s))) }
	return &trial{
		share:    t.config.Canaries[service].Share,
		canaries: side{name: "new-" + hash(key.version)},
		old:      side{name: "old-" + hash(key.version)},
		crowd:    t.crowds[key],
		cookie:   trialCookie + hash(service),
	}
}

// side holds at least one backend.
type side struct {
	name     string // the value of the cookie
	backends []*backend
	turn     atomic.Uint64
}

// trials maps each backend of a service with canaries to that service's trial.
type trials map[*backend]*trial

// assignTrials tells u which of its backends in t are canaries.
func (u *upstream) assignTrials(t *table) {
	var all trials
	for _, service := range u.spec.Services {
		canaries, ok := t.config.Canaries[service]
		if !ok {
			continue
		}

		tr := t.newTrial(service)
		for key := range u.backendKeys(t.config) {
			switch {
			case key.service != service:
			case slices.Contains(canaries.Addrs, key.addr.Addr()):
				tr.canaries.backends = append(tr.canaries.backends, t.backends[key])
			default:
				tr.old.backends = append(tr.old.backends, t.backends[key])
			}
		}
		if len(tr.canaries.backends) == 0 || len(tr.old.backends) == 0 { // a side's nodes are lost
			continue
		}

		if all == nil {
			all = trials{}
		}
		for _, b := range slices.Concat(tr.canaries.backends, tr.old.backends) {
			all[b] = tr
		}
	}

	if all == nil {
		u.trials.Store(nil)
		return
	}
	u.trials.Store(new(all))
}

// applyTrial returns the backend for an attempt that would go to picked if there were no canaries, and how it counts,
// if it does. An attempt that is not the request's first goes to an old task, if one is usable.
func (u *upstream) applyTrial(r *http.Request, picked *backend, first bool, tried []*backend) (*backend, *judged) {
	all := u.trials.Load()
	if all == nil || (*all)[picked] == nil {
		return picked, nil
	}

	t := (*all)[picked]
	if first {
		j := t.choose(r)
		j.IsNew = j.IsNew && u.spec.Sticky == nil
		if b := j.side.pick(nil); b != nil {
			return b, j
		}
		j.count(j.side.backends[0], resultUnreached, 0)
	}

	return cmp.Or(t.old.pick(tried), picked), nil
}

func (t *trial) choose(r *http.Request) *judged {
	request := visitors.Request{Side: t.findSide(r), IsAsset: isAsset(r)}
	j := &judged{cookie: t.cookie, side: &t.old, other: &t.canaries}
	if x, ok := r.Context().Value(exchangeKey{}).(*exchange); ok {
		j.exchange, request.Client = x, x.request.Client
	}

	j.Choice = t.crowd.Choose(request, t.share, time.Now())
	if j.Side == visitors.Canary {
		j.side, j.other = j.other, j.side
	}
	return j
}

// findSide returns the side that the request's cookie names, if that has a usable task.
func (t *trial) findSide(r *http.Request) visitors.Side {
	switch cookie, err := r.Cookie(t.cookie); {
	case err != nil:
	case cookie.Value == t.old.name && t.old.isUsable():
		return visitors.Old
	case cookie.Value == t.canaries.name && t.canaries.isUsable():
		return visitors.Canary
	}
	return visitors.NoSide
}

// isAsset reports whether r reads a file of the kinds to which bundlers give another name in each version.
func isAsset(r *http.Request) bool {
	switch path.Ext(r.URL.Path) {
	case ".js", ".mjs", ".css", ".map", ".wasm", ".woff", ".woff2", ".ttf", ".otf",
		".svg", ".png", ".jpg", ".jpeg", ".gif", ".webp", ".avif", ".ico":
		return isRepeatable(r)
	}
	return false
}

func (s *side) isUsable() bool {
	b := pickInTurn(s.backends, 0, nil)
	return b != nil && !b.suspect()
}

// pick returns the next backend in turn that is healthy and has not failed recently, or nil.
func (s *side) pick(tried []*backend) *backend {
	if b := pickInTurn(s.backends, s.turn.Add(1), tried); b != nil && !b.suspect() {
		return b
	}
	return nil
}
