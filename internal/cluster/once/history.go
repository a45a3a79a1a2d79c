package once

import "github.com/containerd/errdefs"

// maxHistory covers [retryTimeout] at more than 2,000 requests a second.
const maxHistory = 1 << 15

// History holds the IDs of the most recently applied requests. It is not part of a snapshot. The zero value starts at
// the beginning of the log. It is not safe for concurrent use.
type History struct {
	ids   map[string]struct{}
	order []appliedRequest // oldest first
	since uint64           // the history is complete for entries after this index
}

type appliedRequest struct {
	id    string
	index uint64
}

// HistoryAfter returns an empty history for a store that starts from a snapshot at index.
func HistoryAfter(index uint64) History {
	return History{since: index}
}

// Record notes that the log entry at index applied the request id.
func (h *History) Record(index uint64, id string) {
	if h.ids == nil {
		h.ids = map[string]struct{}{}
	}

	if len(h.order) == maxHistory {
		delete(h.ids, h.order[0].id)
		h.since = h.order[0].index
		h.order = h.order[1:]
	}

	h.ids[id] = struct{}{}
	h.order = append(h.order, appliedRequest{id, index})
}

// Applied reports whether an attempt of r was applied. It fails if r is a retry and the history does not reach back
// to its first attempt.
func (h *History) Applied(r Request) (bool, error) {
	if _, ok := h.ids[r.ID]; ok {
		return true, nil
	}
	if r.Attempt > 0 && r.Since < h.since {
		return false, errdefs.ErrUnavailable.WithMessage("this manager does not know what was done before it began")
	}

	return false, nil
}
