package manager

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// localWrites lists the prefixes of the routes that change something, but must run on the node that was asked.
var localWrites = []string{
	// This host's engine.
	"/auth", "/build", "/commit", "/containers/", "/exec/", "/grpc", "/images/", "/plugins", "/session", "/volumes/",
	// This node's membership.
	"/swarm/init", "/swarm/join", "/swarm/leave", "/swarm/unlock", "/shoal/v1/swarm/address", "/shoal/v1/swarm/restore",
	// These reach the leader by themselves, if the network is the swarm's.
	"/networks/",
	// These write no records.
	"/shoal/v1/dryruns", "/shoal/v1/logs", shoalapi.PathSwarmBackup, "/shoal/v1/backups/",
}

// A route that writes records and is not forwarded works on a single manager, and fails on a follower.
func TestEveryWritingRouteIsForwardedOrLocal(t *testing.T) {
	variable := regexp.MustCompile(`\{.*\}`)
	for _, method := range []string{http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
		for _, pattern := range httpapi.Patterns(method) {
			forwarded := NeedsLeader(httptest.NewRequest(method, variable.ReplaceAllString(pattern, "x"), nil))
			local := slices.ContainsFunc(localWrites, func(p string) bool { return strings.HasPrefix(pattern, p) })
			if forwarded == local {
				t.Errorf("%s %s must be in either swarmPathPrefixes or localWrites", method, pattern)
			}
		}
	}
}
