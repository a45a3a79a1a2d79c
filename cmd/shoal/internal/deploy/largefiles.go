package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// hasLargeFiles reports whether the secrets and configs must go ahead of the submission.
func hasLargeFiles(stack *compose.Stack) bool {
	size := 0
	for _, data := range contentsOf(stack) {
		size += len(data)
	}
	return size > shoalapi.MaxSubmittedData
}

// storeFiles takes the secrets and configs out of a submission and sends them one by one, which changes no service. It
// leaves the empty ones, which Docker's API refuses. It returns Docker's lines about those that it has created.
func storeFiles(ctx context.Context, api client.APIClient, sub *shoalapi.Submission) (actions []string, err error) {
	secrets, configs := sub.Secrets, sub.Configs
	sub.Secrets, sub.Configs = nil, nil

	for _, spec := range secrets {
		if slices.Contains(sub.EmptySecrets, spec.Name) {
			sub.Secrets = append(sub.Secrets, spec)
			continue
		}

		old, err := api.SecretInspect(ctx, spec.Name, client.SecretInspectOptions{})
		if err == nil {
			update := client.SecretUpdateOptions{Version: old.Secret.Version, Spec: spec}
			_, err = api.SecretUpdate(ctx, old.Secret.ID, update)
		} else if errdefs.IsNotFound(err) {
			actions = append(actions, "Creating secret "+spec.Name)
			_, err = api.SecretCreate(ctx, client.SecretCreateOptions{Spec: spec})
		}
		if err != nil {
			return nil, fmt.Errorf("failed to store secret %s: %w", spec.Name, err)
		}
	}

	for _, spec := range configs {
		if slices.Contains(sub.EmptyConfigs, spec.Name) {
			sub.Configs = append(sub.Configs, spec)
			continue
		}

		old, err := api.ConfigInspect(ctx, spec.Name, client.ConfigInspectOptions{})
		if err == nil {
			update := client.ConfigUpdateOptions{Version: old.Config.Version, Spec: spec}
			_, err = api.ConfigUpdate(ctx, old.Config.ID, update)
		} else if errdefs.IsNotFound(err) {
			actions = append(actions, "Creating config "+spec.Name)
			_, err = api.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec})
		}
		if err != nil {
			return nil, fmt.Errorf("failed to store config %s: %w", spec.Name, err)
		}
	}
	return actions, nil
}
