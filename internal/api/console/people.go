package console

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
)

func (s *Server) buildPeople(ctx context.Context) (*wire.People, error) {
	if err := personOf(ctx).Check(roles.Administer, ""); err != nil {
		return nil, err
	}

	var people wire.People
	if err := s.engine().do(ctx, http.MethodGet, shoalapi.PathTeam, nil, &people.Team); err != nil {
		return nil, err
	}
	return &people, s.engine().do(ctx, http.MethodGet, shoalapi.PathTokens, nil, &people.Tokens)
}

// findToken checks the name, which goes into a path.
func findToken(_ view.Reader, in *wire.Input) (target, error) {
	id, err := cluster.TokenAccount(in.Target)
	return target{id: id, name: in.Target}, err
}

func removeToken(ctx context.Context, c *call) (string, error) {
	err := c.changeAccount(ctx, http.MethodDelete, shoalapi.PathToken.For(c.target.id), nil)
	return "Token " + c.target.name + " is removed.", err
}

// changeAccount sends a request, and keeps what its response tells about revoked credentials. Some routes, and an older
// leader, respond without a body.
func (c *call) changeAccount(ctx context.Context, method, path string, request any) error {
	body, err := c.api.open(ctx, method, path, request, http.Header{})
	if err != nil {
		return err
	}
	defer body.Close()

	if err := json.NewDecoder(body).Decode(&c.revocation); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// findAccount leaves the name to the Engine API, which takes it in a body.
func findAccount(_ view.Reader, in *wire.Input) (target, error) { return target{name: in.Target}, nil }

func editAccount(path, outcome string) func(context.Context, *call) (string, error) {
	return func(ctx context.Context, c *call) (string, error) {
		return c.target.name + " " + outcome, c.changeAccount(ctx, http.MethodPost, path, c.newAccountRequest())
	}
}

func (c *call) newAccountRequest() cluster.AccountRequest {
	return cluster.AccountRequest{Name: c.target.name, Roles: []string{c.input.Roles}, SafePolicy: c.input.SafePolicy}
}

func grantRoles(ctx context.Context, c *call) (string, error) {
	return editAccount(shoalapi.PathTeamGrant, "has new roles.")(ctx, c)
}

// withSafePolicy returns an action that also tells which policies the leader has created for it.
func withSafePolicy(apply func(context.Context, *call) (string, error)) func(context.Context, *call) (string, error) {
	return func(ctx context.Context, c *call) (string, error) {
		var before, after []shoalapi.Policy
		if err := c.api.do(ctx, http.MethodGet, shoalapi.PathPolicies, nil, &before); err != nil {
			return "", err
		}

		message, err := apply(ctx, c)
		if err != nil {
			return "", err
		}

		// An error must not hide an invitation's link. The stack's page shows its policy too.
		_ = c.api.do(ctx, http.MethodGet, shoalapi.PathPolicies, nil, &after)
		for _, p := range after {
			if !slices.ContainsFunc(before, func(old shoalapi.Policy) bool { return old.Stacks == p.Stacks }) {
				c.policies = append(c.policies, p.Stacks)
			}
		}
		return message, nil
	}
}

// invite returns an action whose message is the invitation's link.
func invite(path string) func(context.Context, *call) (string, error) {
	return func(ctx context.Context, c *call) (string, error) {
		team, err := c.server.buildPeople(ctx)
		if err != nil {
			return "", err
		}

		key := rand.Text()
		request := c.newAccountRequest()
		request.Invitation = cluster.HashToken(key)
		return team.Spec.InvitationLink(key), c.api.do(ctx, http.MethodPost, path, request, nil)
	}
}

func resetSecondFactor(ctx context.Context, c *call) (string, error) {
	return editAccount(shoalapi.PathTeamResetFactor, "has no second factor now.")(ctx, c)
}

func setSecondFactorPolicy(isRequired bool) func(context.Context, *call) (string, error) {
	outcome := "A second factor is optional."
	if isRequired {
		outcome = "Every password now needs a second factor."
	}

	return func(ctx context.Context, c *call) (string, error) {
		policy := cluster.SecondFactorPolicy{Required: isRequired}
		return outcome, c.api.do(ctx, http.MethodPost, shoalapi.PathTeamFactorPolicy, policy, nil)
	}
}
