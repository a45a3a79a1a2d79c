package httpapi

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/engine"
)

// Logins manages the swarm's registry logins, and lends them to requests. Errors are as for [Control].
type Logins interface {
	RegistryLogins(ctx context.Context) ([]shoalapi.RegistryLogin, error)
	// PutRegistryLogin stores a login if its registry accepts it.
	PutRegistryLogin(ctx context.Context, spec cluster.RegistryLoginSpec, password string) error
	// RemoveRegistryLogin returns the login as it was.
	RemoveRegistryLogin(ctx context.Context, spec cluster.RegistryLoginSpec) (shoalapi.RegistryLogin, error)
	// TryLogins calls use with own, which may be nil, and after each refusal with another login for the image.
	TryLogins(ctx context.Context, image string, own *registry.AuthConfig, use func(*registry.AuthConfig) error) error
	// LoginsOfBuild returns the same for the bases of a stack's build. lent is its [shoalapi.HeaderLogin].
	LoginsOfBuild(ctx context.Context, stack string, lent []string) engine.TryLogins
}

func (a *api) registryLoginRoutes() []route {
	with := requireBackend(a.Logins != nil, "registry logins")
	return []route{
		get(shoalapi.PathRegistryLogins, with(serveResult(a.Logins, Logins.RegistryLogins))).
			describe("listRegistryCredentials", "Lists the registry credentials, without their passwords").
			returns([]shoalapi.RegistryLogin{}),
		post(shoalapi.PathRegistryLogins, with(a.putRegistryLogin)).onLeader().previewable().
			describe("setRegistryCredentials", "Adds or replaces credentials, if the registry accepts them").
			takes(shoalapi.RegistryLoginRequest{}).returns(struct{}{}),
		del(shoalapi.PathRegistryLogins, with(a.removeRegistryLogin)).onLeader().previewable().
			describe("removeRegistryCredentials", "Removes credentials, and returns their entry").
			query(
				textParam("prefix", "The registry or image prefix of the credentials").required(),
				textParam("stack", "The stack to which the credentials are limited"),
			).
			returns(shoalapi.RegistryLogin{}),
	}
}

func (a *api) putRegistryLogin(c *call) error {
	var req shoalapi.RegistryLoginRequest
	if err := c.readJSON(&req); err != nil {
		return err
	}

	return a.Logins.PutRegistryLogin(c.Context(), req.RegistryLoginSpec, req.Password)
}

func (a *api) removeRegistryLogin(c *call) error {
	spec := cluster.RegistryLoginSpec{Prefix: c.query.Get("prefix"), Stack: c.query.Get("stack")}
	removed, err := a.Logins.RemoveRegistryLogin(c.Context(), spec)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, removed)
}

// tryLogins calls use with the request's login for an image, and after a refusal with the swarm's and the node's.
func (a *api) tryLogins(c *call, image string, use func(*registry.AuthConfig) error) error {
	if a.Logins == nil {
		return use(c.registryAuth())
	}
	return a.Logins.TryLogins(c.Context(), image, c.registryAuth(), use)
}
