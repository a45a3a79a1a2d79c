package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Team manages a team's console, its people and their activity, and one-time join tokens. Errors are as for
// [Control].
type Team interface {
	// Team describes the settings and accounts. CheckTeam also asks each manager whether it serves the console.
	Team(ctx context.Context) (*cluster.Team, error)
	CheckTeam(ctx context.Context) (*cluster.Team, error)
	ServeConsole(ctx context.Context, spec cluster.ConsoleSpec) error
	StopConsole(ctx context.Context) error

	CreateUser(ctx context.Context, r cluster.AccountRequest) error
	ResetUser(ctx context.Context, r cluster.AccountRequest) error
	GrantRoles(ctx context.Context, r cluster.AccountRequest) error
	RemoveAccount(ctx context.Context, r cluster.AccountRequest) error
	// ReportRevocation runs the change, and returns what became of the credentials of whoever has the name.
	ReportRevocation(ctx context.Context, name string, change func() error) (shoalapi.Revocation, error)

	ResetSecondFactor(ctx context.Context, r cluster.AccountRequest) error
	SetSecondFactorPolicy(ctx context.Context, policy cluster.SecondFactorPolicy) error

	EndSessions(ctx context.Context, r cluster.AccountRequest) error
	// AllowShell checks and records that the caller opens a shell in a task.
	AllowShell(ctx context.Context, task string) error
	Activity(ctx context.Context, q cluster.AuditQuery) ([]*cluster.Audit, error)

	teamTokens
	joinTokens
}

func (a *api) teamRoutes() []route {
	with := requireBackend(a.Team != nil, "team routes")
	return []route{
		get(shoalapi.PathTeam, with(a.inspectTeam)).previewable().
			describe("getTeam", "Returns the console's settings, accounts, addresses and CA").
			query(boolParam("check", "Also asks each manager whether it serves the console")).
			returns(cluster.Team{}),
		post(shoalapi.PathTeamServe, with(serveChange(a.Team, Team.ServeConsole))).onLeader().previewable().
			describe("serveConsole", "Serves the console and the remote API").
			takes(cluster.ConsoleSpec{}),
		post(shoalapi.PathTeamStop, with(serveAction(a.Team, Team.StopConsole))).onLeader().previewable().
			describe("stopConsole", "Stops serving the console, and removes the tokens"),

		post(shoalapi.PathTeamCreate, with(serveChange(a.Team, Team.CreateUser))).onLeader().previewable().
			describe("createUser", "Creates a user with an invitation").
			takes(cluster.AccountRequest{}),
		post(shoalapi.PathTeamReset, with(serveChange(a.Team, Team.ResetUser))).onLeader().previewable().
			describe("resetUser", "Replaces a user's password and sessions with an invitation").
			takes(cluster.AccountRequest{}),
		post(shoalapi.PathTeamGrant, with(revokeWith(a, Team.GrantRoles))).onLeader().previewable().
			describe("grantRoles",
				"Replaces the roles of a user, group, mail address or pipeline. `CI` replaces a pipeline's issuer "+
					"and claims").
			takes(cluster.AccountRequest{}).returns(shoalapi.Revocation{}),
		post(shoalapi.PathTeamRemove, with(revokeWith(a, Team.RemoveAccount))).onLeader().previewable().
			describe("removeAccount", "Removes an account, and ends or lists what it holds").
			takes(cluster.AccountRequest{}).returns(shoalapi.Revocation{}),
		post(shoalapi.PathTeamLogout, with(revokeWith(a, Team.EndSessions))).onLeader().previewable().
			describe("endSessions", "Ends an account's sessions").
			takes(cluster.AccountRequest{}).returns(shoalapi.Revocation{}),
		post(shoalapi.PathTeamResetFactor, with(serveChange(a.Team, Team.ResetSecondFactor))).onLeader().previewable().
			describe("resetSecondFactor", "Removes a user's second factor, and ends the user's sessions").
			takes(cluster.AccountRequest{}),
		post(shoalapi.PathTeamFactorPolicy, with(serveChange(a.Team, Team.SetSecondFactorPolicy))).
			onLeader().previewable().
			describe("setSecondFactorPolicy", "Sets whether every user with a password needs a second factor").
			takes(cluster.SecondFactorPolicy{}),

		get(shoalapi.PathTokens, with(serveResult(a.Team, Team.Tokens))).previewable().
			describe("listTokens", "Lists [the API tokens](../guides/team.md#tokens-for-the-api)").
			returns([]cluster.TokenStatus{}),
		post(shoalapi.PathTokens, with(serveChange(a.Team, Team.CreateToken))).onLeader().previewable().
			describe("createToken", "Creates an API token. The request has only the digest of the token's secret").
			takes(cluster.TokenRequest{}),
		del(shoalapi.PathToken, with(a.removeToken)).onLeader().previewable().
			describe("removeToken", "Removes the API token with this name").
			returns(shoalapi.Revocation{}),

		post(shoalapi.PathTaskShell, with(serveActionFor(a.Team, Team.AllowShell))).onLeader().
			describe("authorizeShell", "Authorizes and audits a shell in a task, without opening the shell").
			internal(),
		get(shoalapi.PathActivity, with(a.listActivity)).
			describe("listAuditEntries", "Returns the audit log").
			query(
				textParam("stack", "Selects one stack"),
				textParam("who", "Selects one user or token"),
				textParam("since", "The earliest time, in RFC 3339"),
				intParam("limit", "The maximum number of entries"),
				textParam("before", "Returns the entries before the entry with this ID"),
			).
			returns([]cluster.Audit{}),
	}
}

// revokeWith is like [serveChange] for a method that may take roles away.
func revokeWith(a *api, method func(Team, context.Context, cluster.AccountRequest) error) handlerFunc {
	return func(c *call) error {
		var r cluster.AccountRequest
		if err := c.readJSON(&r); err != nil {
			return err
		}
		return a.revoke(c, r.Name, func() error { return method(a.Team, c.Context(), r) })
	}
}

func (a *api) revoke(c *call, name string, change func() error) error {
	revocation, err := a.Team.ReportRevocation(c.Context(), name, change)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, revocation)
}

func (a *api) inspectTeam(c *call) error {
	describe := a.Team.Team
	if c.queryBool("check") {
		describe = a.Team.CheckTeam
	}

	team, err := describe(c.Context())
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, team)
}

func (a *api) listActivity(c *call) (err error) {
	q := cluster.AuditQuery{Stack: c.query.Get("stack"), Who: c.query.Get("who"), Before: c.query.Get("before")}
	q.Limit, err = strconv.Atoi(cmp.Or(c.query.Get("limit"), "0"))
	if err != nil || q.Limit < 0 {
		return invalidArgument("invalid limit %q: give a number of entries", c.query.Get("limit"))
	}

	if since := c.query.Get("since"); since != "" {
		q.Since, err = time.Parse(time.RFC3339, since)
		if err != nil {
			return invalidArgument("invalid since %q: give a time such as 2026-05-01T12:00:00Z", since)
		}
	}

	entries, err := a.Team.Activity(c.Context(), q)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, entries)
}
