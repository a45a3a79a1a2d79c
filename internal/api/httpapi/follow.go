package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Follows manages the stacks that follow Git. Errors are as for [Control].
type Follows interface {
	Follows(ctx context.Context) ([]shoalapi.Following, error)
	Following(ctx context.Context, stack string) (*shoalapi.Following, error)
	// Follow begins to follow a repository, or replaces the stack's options.
	Follow(ctx context.Context, stack string, spec cluster.FollowSpec) error
	SyncFollow(ctx context.Context, stack string) error
	Unfollow(ctx context.Context, stack string) error
}

func (a *api) followRoutes() []route {
	with := requireBackend(a.Follows != nil, "following Git")
	return []route{
		get(shoalapi.PathFollows, with(a.listFollows)).previewable().
			describe("listGitDeployments", "Lists the stacks that are deployed from Git").
			returns([]shoalapi.Following{}),
		get(shoalapi.PathFollow, with(a.inspectFollow)).onLeader().
			describe("getGitDeployment", "Returns a stack's Git deployment, with the end of its last deploy's output").
			returns(shoalapi.Following{}),
		post(shoalapi.PathFollow, with(a.follow)).onLeader().previewable().
			describe("setGitDeployment", "Starts deploying a stack from a repository, or replaces the options").
			takes(cluster.FollowSpec{}),
		post(shoalapi.PathFollowSync, with(a.syncFollow)).onLeader().previewable().
			describe("syncGitDeployment", "Deploys the newest commit, even if it was tried before"),
		del(shoalapi.PathFollow, with(a.unfollow)).onLeader().previewable().
			describe("removeGitDeployment", "Stops deploying from Git, and leaves the services running"),
	}
}

func (a *api) listFollows(c *call) error {
	all, err := a.Follows.Follows(c.Context())
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, all)
}

func (a *api) inspectFollow(c *call) error {
	f, err := a.Follows.Following(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, f)
}

func (a *api) follow(c *call) error {
	var spec cluster.FollowSpec
	if err := c.readJSON(&spec); err != nil {
		return err
	}
	return a.Follows.Follow(c.Context(), c.pathParam, spec)
}

func (a *api) syncFollow(c *call) error { return a.Follows.SyncFollow(c.Context(), c.pathParam) }

func (a *api) unfollow(c *call) error { return a.Follows.Unfollow(c.Context(), c.pathParam) }
