package control

import (
	"context"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// FeatureLevel returns the highest feature level that the swarm's records may use.
func (c *Control) FeatureLevel(ctx context.Context) (int, error) {
	_, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return 0, err
	}
	return snap.Swarm().FeatureLevel(), nil
}

// CheckLevel returns what the use of a feature of the given level would mean for the swarm.
func (c *Control) CheckLevel(ctx context.Context, level int) (*shoalapi.LevelCheck, error) {
	_, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	sw := snap.Swarm()
	check := &shoalapi.LevelCheck{Level: sw.FeatureLevel()}
	if check.Level < level {
		check.OldManagers, check.EndsUpgrade = snap.OldManagers(level), sw.FounderLevel < level
	}
	return check, nil
}
