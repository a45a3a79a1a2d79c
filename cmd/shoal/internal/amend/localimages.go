package amend

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/client"
)

func (c settingsClient) ServiceCreate(
	ctx context.Context,
	o client.ServiceCreateOptions,
) (client.ServiceCreateResult, error) {
	result, err := c.APIClient.ServiceCreate(ctx, o)
	result.Warnings = dropDigestWarning(result.Warnings)
	return result, err
}

func (c settingsClient) ServiceUpdate(
	ctx context.Context,
	id string,
	o client.ServiceUpdateOptions,
) (client.ServiceUpdateResult, error) {
	result, err := c.APIClient.ServiceUpdate(ctx, id, o)
	result.Warnings = dropDigestWarning(result.Warnings)
	return result, err
}

// dropDigestWarning removes the warning that Docker's client adds for an image without a registry, if the daemon has
// said what becomes of that image.
func dropDigestWarning(warnings []string) []string {
	for _, w := range warnings {
		if strings.Contains(w, " is in no registry: ") {
			return slices.DeleteFunc(warnings, func(w string) bool {
				return strings.Contains(w, " could not be accessed on a registry to record")
			})
		}
	}
	return warnings
}
