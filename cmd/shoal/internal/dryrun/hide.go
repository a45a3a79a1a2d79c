package dryrun

import (
	"context"
	"strings"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// HideValuesFromScripts makes the plans that follow show values only on a terminal. It is for a stack with stored
// variables: a CI system does not know their values, and so cannot mask them in its log.
func (c *Cli) HideValuesFromScripts() { c.hidesValues = isLogged(c.Cli.Out()) }

// hideValuesOfStacks does the same for a plan of `service update` or `service rollback`, whose stack only the service
// knows. A service that cannot be read has no plan either.
func (c *Cli) hideValuesOfStacks(ctx context.Context, changes []shoalapi.DryRunChange) {
	for _, change := range changes {
		if change.Kind != "service" || change.Action != "update" || !isLogged(c.Cli.Out()) {
			continue
		}

		found, _ := c.Cli.Client().ServiceInspect(ctx, change.ID, client.ServiceInspectOptions{})
		stack := found.Service.Spec.Labels[cluster.LabelStack]
		if stack == "" {
			continue
		}

		var stored shoalapi.Variables
		_, _ = daemon.GetJSON(ctx, c.Cli, shoalapi.PathStackVariables.For(stack), &stored)
		if len(stored.Files) > 0 {
			hideValues(change)
		}
	}
}

// hideValues leaves only the values that [PrintOutline] shows. Any other may hold a present or a former password.
func hideValues(change shoalapi.DryRunChange) {
	for i := range change.Fields {
		f := &change.Fields[i]
		key := f.Path[strings.LastIndex(f.Path, ".")+1:]
		if strings.EqualFold(key, "image") || strings.EqualFold(key, "replicas") {
			continue
		}

		for _, value := range []*string{&f.From, &f.To} {
			if *value != "" {
				*value = "(hidden)"
			}
		}
	}
}
