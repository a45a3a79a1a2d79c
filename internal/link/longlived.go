package link

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"
)

type longLivedKey struct{}

// withLongLivedSlots returns a context that carries a new link's semaphore for [LongLived].
func withLongLivedSlots(ctx context.Context) context.Context {
	return context.WithValue(ctx, longLivedKey{}, make(chan struct{}, maxLongLived))
}

// LongLived wraps a handler whose requests last as long as a user likes, such as followed logs, exec and uploads. They
// get a share of the link's streams, and status 503 beyond it. The link sets no deadline for their bodies: the API
// server that the user called does.
func LongLived(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		slots, onLink := r.Context().Value(longLivedKey{}).(chan struct{})
		if !onLink {
			next(w, r)
			return
		}

		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		default:
			refuseLongLived(w, r)
			return
		}

		_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // cannot fail on a stream
		next(w, r)
	}
}

// refuseLongLived responds in the Engine API's error format, since proxies pass the response on to the user.
func refuseLongLived(w http.ResponseWriter, r *http.Request) {
	peer, _ := PeerFrom(r.Context())
	message := fmt.Sprintf("the link from manager %s already carries %d followed logs and other streams, "+
		"which is its limit: close some and try again", peer.NodeID, maxLongLived)

	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusServiceUnavailable)
	_ = json.NewEncoder(w).Encode(map[string]string{"message": message}) // fails only if the peer is gone
}
