package httpapi

import (
	"context"

	"shoal.dev/shoal/internal/cluster"
)

type teamTokens interface {
	Tokens(ctx context.Context) ([]cluster.TokenStatus, error)
	CreateToken(ctx context.Context, r cluster.TokenRequest) error
	RemoveToken(ctx context.Context, name string) error
}

func (a *api) removeToken(c *call) error {
	id, err := cluster.TokenAccount(c.pathParam)
	if err != nil {
		return err
	}
	return a.revoke(c, id, func() error { return a.Team.RemoveToken(c.Context(), id) })
}
