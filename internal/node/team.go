package node

import (
	"context"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
)

// teamBackend implements [httpapi.Team].
type teamBackend struct {
	*control.Control
	node *localNode
}

func (b teamBackend) CheckTeam(ctx context.Context) (*cluster.Team, error) {
	team, err := b.Team(ctx)
	if m := b.node.manager(); err == nil && m != nil {
		team.Problems = append(team.Problems, m.CheckConsoles(ctx)...)
	}
	return team, err
}
