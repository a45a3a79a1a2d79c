package httpapi

import (
	"strings"
)

// unsupportedTable lists the routes of API 1.57 that Shoal does not implement, with what each would do.
// docs/reference/unsupported.md gives the reasons.
//
// The error must contain "not supported": `docker inspect` tries one object type after another and moves on when it
// sees those words.
const unsupportedTable = `
POST   /containers/{name*}/copy         copying from a container
GET    /containers/{name*}/checkpoints  listing checkpoints
POST   /containers/{name*}/checkpoints  creating a checkpoint
GET    /images/{name*}/attestations     an image's attestations
GET    /images/search                   searching a registry
PUT    /volumes/{name*}                 updating a cluster volume
GET    /plugins/privileges              a plugin's privileges
POST   /plugins/pull                    installing a plugin
POST   /plugins/create                  creating a plugin
GET    /plugins/{name*}/json            inspecting a plugin
POST   /plugins/{name*}/enable          enabling a plugin
POST   /plugins/{name*}/disable         disabling a plugin
POST   /plugins/{name*}/upgrade         upgrading a plugin
POST   /plugins/{name*}/push            pushing a plugin
POST   /plugins/{name*}/set             configuring a plugin
DELETE /plugins/{name*}                 removing a plugin
`

func unsupportedRoutes() []route {
	var routes []route
	for line := range strings.Lines(unsupportedTable) {
		f := strings.Fields(line)
		if len(f) < 3 {
			continue
		}

		method, pattern, action := f[0], f[1], strings.Join(f[2:], " ")
		endpoint := method + " " + strings.ReplaceAll(pattern, "*", "")
		text := action + " is not supported: " + endpoint + " is not implemented by Shoal yet"
		handle := func(*call) error { return notImplemented("%s", text) }
		routes = append(routes, newRoute(method, pattern, handle))
	}

	return routes
}

// requireBackend returns a wrapper for handlers that responds with 501 if a backend is not configured. resource is a
// plural noun.
func requireBackend(configured bool, resource string) func(handlerFunc) handlerFunc {
	return func(h handlerFunc) handlerFunc {
		if configured {
			return h
		}
		return func(*call) error { return notImplemented("%s are not supported by this node", resource) }
	}
}
