package control

import "context"

// FeatureLevel returns the highest feature level that the swarm's records may use.
func (c *Control) FeatureLevel(ctx context.Context) (int, error) {
	_, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return 0, err
	}
	return snap.Swarm().FeatureLevel(), nil
}
