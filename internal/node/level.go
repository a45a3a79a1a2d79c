package node

import (
	"net/http"
	"strings"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// takeLevelOnUse turns on what Shoal records by default, alerts and activity, when a user of a new swarm first looks
// at it.
func (n *localNode) takeLevelOnUse(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m := n.manager(); m != nil && usesDefaultFeature(r) {
			m.TakeLevel(r.Context(), cluster.Level3)
		}

		next.ServeHTTP(w, r)
	})
}

func usesDefaultFeature(r *http.Request) bool {
	if r.Header.Get(shoalapi.HeaderDryRun) != "" {
		return false
	}
	if page, ok := strings.CutPrefix(r.URL.Path, shoalapi.PathConsole+"/"); ok {
		// The console of one swarm asks all other contexts for their status.
		return r.Method == http.MethodGet && page != "api/views/status"
	}

	return httpapi.NeedsOf(r).DefaultFeatures
}
