package deploy

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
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

// storeFiles sends the secrets and configs of a submission one by one, which changes no service. It returns Docker's
// lines about those that it has created.
func storeFiles(ctx context.Context, api client.APIClient, sub shoalapi.Submission) (actions []string, err error) {
	for _, spec := range sub.Secrets {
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

	for _, spec := range sub.Configs {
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
