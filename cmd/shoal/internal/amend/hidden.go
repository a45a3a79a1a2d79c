package amend

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

type hiddenKey struct{}

// WithHidden returns a context in which lists also omit the secrets and configs with these IDs. That makes
// docker/cli's `stack rm` keep them.
func WithHidden(ctx context.Context, ids []string) context.Context {
	earlier, _ := ctx.Value(hiddenKey{}).([]string)
	return context.WithValue(ctx, hiddenKey{}, slices.Concat(earlier, ids))
}

func isHidden(ctx context.Context, id string) bool {
	ids, _ := ctx.Value(hiddenKey{}).([]string)
	return slices.Contains(ids, id)
}

func (c settingsClient) SecretList(ctx context.Context, o client.SecretListOptions) (client.SecretListResult, error) {
	list, err := c.APIClient.SecretList(ctx, o)
	list.Items = slices.DeleteFunc(list.Items, func(s swarm.Secret) bool { return isHidden(ctx, s.ID) })
	return list, err
}

func (c settingsClient) ConfigList(ctx context.Context, o client.ConfigListOptions) (client.ConfigListResult, error) {
	list, err := c.APIClient.ConfigList(ctx, o)
	list.Items = slices.DeleteFunc(list.Items, func(config swarm.Config) bool { return isHidden(ctx, config.ID) })
	return list, err
}
