package httpapi

import (
	"context"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// joinTokens manages the join tokens that work once.
type joinTokens interface {
	JoinTokens(ctx context.Context) ([]shoalapi.JoinTokenStatus, error)
	CreateJoinToken(ctx context.Context, r shoalapi.JoinTokenRequest) error
	RevokeJoinToken(ctx context.Context, id string) error
}

func (a *api) joinTokenRoutes() []route {
	with := requireBackend(a.Team != nil, "one-time join tokens")
	return []route{
		get(shoalapi.PathJoinTokens, with(serveResult(a.Team, Team.JoinTokens))).previewable().
			describe("listJoinTokens", "Lists the one-time join tokens that have not expired").
			returns([]shoalapi.JoinTokenStatus{}),
		post(shoalapi.PathJoinTokens, with(serveChange(a.Team, Team.CreateJoinToken))).onLeader().previewable().
			describe("createJoinToken", "Creates a join token that works once. The request has only its digest").
			takes(shoalapi.JoinTokenRequest{}),
		del(shoalapi.PathJoinToken, with(serveActionFor(a.Team, Team.RevokeJoinToken))).onLeader().previewable().
			describe("revokeJoinToken", "Revokes the one-time join token with this ID"),
	}
}
