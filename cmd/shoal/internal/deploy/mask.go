package deploy

import (
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster/mask"
)

// maskValues hides the values that a deploy knows by now in what it prints into a log. A CI system cannot mask
// them, since it does not have the stored ones. stack is nil until the files are read.
func maskValues(cli *dryrun.Cli, opts Options, before deployed.Stack, stack *compose.Stack) {
	variables := slices.Clone(opts.Compose.Stored.Variables)
	if opts.redeploy != nil {
		variables = append(variables, opts.redeploy.values...)
	}

	public := []string{opts.Stack}
	for _, s := range before.Services {
		public = append(public, mask.ListPublic(&s.Spec)...)
	}

	var values []mask.Value
	if stack != nil {
		variables = append(variables, stack.ConfidentialVariables()...)
		for i := range stack.Services {
			public = append(public, mask.ListPublic(&stack.Services[i])...)
		}
		for _, secret := range stack.Secrets {
			values = append(values, mask.Secret(secret.Name, secret.Data))
		}
	}

	for _, v := range variables {
		values = append(values, mask.Variable(v.Name, v.Value))
	}
	cli.MaskLogs(mask.New(mask.MinLength, values, public))
}
