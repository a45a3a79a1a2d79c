package proxy

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"
)

// trial divides the backends of a service with canaries into the two sides between which requests are drawn.
//
// The leader's verdict holds only if nothing but chance decides a counted request's side. So a request that follows a
// sticky cookie is not drawn, only a first attempt counts, and a side that is drawn but has no usable task has failed.
type trial struct {
	share         float64 // the canaries' probability
	canaries, old side
}

// side holds at least one backend.
type side struct {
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

		tr := &trial{share: canaries.Share}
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

// applyTrial returns the backend for an attempt that would go to picked if there were no canaries, and whether its side
// was drawn. An attempt that is not the request's first goes to an old task, if one is usable.
func (u *upstream) applyTrial(picked *backend, first bool, tried []*backend) (b *backend, drawn bool) {
	all := u.trials.Load()
	if all == nil || (*all)[picked] == nil {
		return picked, false
	}

	t := (*all)[picked]
	if first {
		s := &t.old
		if rand.Float64() < t.share {
			s = &t.canaries
		}
		if b := s.pick(nil); b != nil {
			return b, true
		}
		s.backends[0].tally.Load().addDrawn(drawnUnreached, 0)
	}

	if b := t.old.pick(tried); b != nil {
		return b, false
	}
	return picked, false
}

// pick returns the next backend in turn that is healthy and has not failed recently, or nil.
func (s *side) pick(tried []*backend) *backend {
	if b := pickInTurn(s.backends, s.turn.Add(1), tried); b != nil && !b.suspect() {
		return b
	}
	return nil
}

// attempt sends r to b. If b's side was drawn, it counts the result for the verdict.
func (b *backend) attempt(r *http.Request, drawn bool) (*http.Response, error) {
	if !drawn {
		return b.roundTrip(r)
	}

	start := time.Now()
	resp, err := b.roundTrip(r)

	result := drawnError
	switch x, _ := r.Context().Value(exchangeKey{}).(*exchange); {
	case err == nil && resp.StatusCode < http.StatusInternalServerError:
		result = drawnGood
	case err == nil:
	case r.Context().Err() != nil, x != nil && x.clientFailed():
		result = drawnAbandoned
	case errors.Is(err, errNotConnected):
		result = drawnUnreached
	}

	b.tally.Load().addDrawn(result, time.Since(start))
	return resp, err
}
