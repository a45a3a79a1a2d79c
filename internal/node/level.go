package node

import (
	"net/http"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// defaultFeaturePaths lists the API paths that show what Shoal records by default: alerts and activity.
var defaultFeaturePaths = []string{shoalapi.PathConsole + "/", shoalapi.PathAlerts, shoalapi.PathActivity}

// takeLevelOnUse turns these features on in a new swarm when a user first looks at them.
func (n *localNode) takeLevelOnUse(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m := n.manager(); m != nil && usesDefaultFeature(r) {
			m.TakeLevel(r.Context(), cluster.Level3)
		}

		next.ServeHTTP(w, r)
	})
}

func usesDefaultFeature(r *http.Request) bool {
	if r.URL.Path == shoalapi.PathConsole+"/api/views/status" {
		return false // the console of one swarm asks all other contexts for it
	}

	matches := func(prefix string) bool { return strings.HasPrefix(r.URL.Path, prefix) }
	return r.Method == http.MethodGet && slices.ContainsFunc(defaultFeaturePaths, matches)
}
