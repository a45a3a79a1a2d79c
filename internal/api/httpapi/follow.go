package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"strconv"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Follows manages the stacks that follow Git. Errors are as for [Control].
type Follows interface {
	Follows(ctx context.Context) ([]shoalapi.Following, error)
	Following(ctx context.Context, stack string) (*shoalapi.Following, error)
	// Follow begins to follow a repository, or replaces the stack's options.
	Follow(ctx context.Context, stack string, r shoalapi.FollowRequest) error
	SyncFollow(ctx context.Context, stack string, options shoalapi.FollowSync) error
	EnsureDeployKey(ctx context.Context, stack string) (*shoalapi.DeployKey, error)
	Unfollow(ctx context.Context, stack string) error
}

// FollowLogs reads the logs of deploys from Git.
type FollowLogs interface {
	// FollowLog returns an attempt's log from a byte on. An empty attempt stands for the newest.
	FollowLog(ctx context.Context, stack, attempt string, offset int) (*shoalapi.FollowLog, error)
}

func (a *api) followRoutes() []route {
	with := requireBackend(a.Follows != nil, "following Git")
	withLogs := requireBackend(a.FollowLogs != nil, "the logs of Git deployments")
	return []route{
		get(shoalapi.PathFollows, with(serveResult(a.Follows, Follows.Follows))).previewable().
			describe("listGitDeployments", "Lists the stacks that are deployed from Git").
			returns([]shoalapi.Following{}),
		get(shoalapi.PathFollow, with(serveResultFor(a.Follows, Follows.Following))).onLeader().
			describe("getGitDeployment", "Returns a stack's Git deployment, with the end of its last deploy's output").
			returns(shoalapi.Following{}),
		post(shoalapi.PathFollow, with(serveChangeFor(a.Follows, Follows.Follow))).onLeader().previewable().
			describe("setGitDeployment", "Starts deploying a stack from a repository, or replaces the options").
			takes(shoalapi.FollowRequest{}),
		post(shoalapi.PathFollowSync, with(a.syncFollow)).onLeader().previewable().
			describe("syncGitDeployment", "Deploys the newest commit, even if it was tried before").
			takes(shoalapi.FollowSync{}),
		post(shoalapi.PathFollowKey, with(serveResultFor(a.Follows, Follows.EnsureDeployKey))).onLeader().previewable().
			describe("ensureDeployKey", "Returns the public half of a stack's deploy key, and creates a missing key").
			returns(shoalapi.DeployKey{}),
		get(shoalapi.PathFollowLog, withLogs(a.readFollowLog)).
			describe("getGitDeployLog", "Returns the log of an attempt to deploy a commit, also while it runs").
			query(textParam("attempt", "Selects an attempt by its ID, instead of the newest"),
				intParam("offset", "Skips this many bytes. Pass the last response's Next to follow a log")).
			returns(shoalapi.FollowLog{}),
		del(shoalapi.PathFollow, with(serveActionFor(a.Follows, Follows.Unfollow))).onLeader().previewable().
			describe("removeGitDeployment", "Stops deploying from Git, and leaves the services running"),
	}
}

func (a *api) syncFollow(c *call) error {
	var options shoalapi.FollowSync
	if c.ContentLength != 0 { // a request without a body may have any Content-Type
		if err := c.readJSON(&options); err != nil {
			return err
		}
	}
	return a.Follows.SyncFollow(c.Context(), c.pathParam, options)
}

func (a *api) readFollowLog(c *call) error {
	offset, err := strconv.Atoi(cmp.Or(c.query.Get("offset"), "0"))
	if err != nil || offset < 0 {
		return invalidArgument("invalid offset %.30q: give a number of bytes", c.query.Get("offset"))
	}

	part, err := a.FollowLogs.FollowLog(c.Context(), c.pathParam, c.query.Get("attempt"), offset)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, part)
}
