package store

import "context"

// maxRequests is how many requests a store remembers: those of fifteen seconds at more than two thousand a second.
const maxRequests = 1 << 15

type requestKey struct{}

// WithRequest returns a context whose entry has the identity of the request that it is written for; see [Store.Applied].
// A request writes one entry.
func WithRequest(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, requestKey{}, id)
}

func requestOf(ctx context.Context) string {
	id, _ := ctx.Value(requestKey{}).(string)
	return id
}

// requests are those whose entries were applied lately. They are no record: a store that was restored begins anew.
type requests struct {
	ids   map[string]struct{}
	order []request // the oldest first
	since uint64    // every request of a later entry is there
}

type request struct {
	id    string
	index uint64
}

func (r *requests) note(index uint64, id string) {
	if r.ids == nil {
		r.ids = map[string]struct{}{}
	}

	if len(r.order) == maxRequests {
		delete(r.ids, r.order[0].id)
		r.since = r.order[0].index
		r.order = r.order[1:]
	}

	r.ids[id] = struct{}{}
	r.order = append(r.order, request{id, index})
}

// Applied says whether what a request wrote was applied. known is false if it may have been by an entry after since that
// this store does not remember.
func (s *Store) Applied(request string, since uint64) (applied, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, applied = s.requests.ids[request]
	return applied, applied || since >= s.requests.since
}
