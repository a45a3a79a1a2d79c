package amend

import (
	"context"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/cluster"
)

// sendEncryptFlag makes `swarm init` send its flag --encrypt, which package encrypt adds, as a label of the swarm.
func (c *Cli) sendEncryptFlag(initCmd *cobra.Command) {
	run := initCmd.RunE
	initCmd.RunE = func(cmd *cobra.Command, args []string) error {
		if f := cmd.Flags().Lookup("encrypt"); f != nil && f.Changed {
			c.api = encryptingClient{c.Client(), f.Value.String()}
		}
		return run(cmd, args)
	}
}

// encryptingClient creates swarms with a value of [cluster.LabelEncrypt].
type encryptingClient struct {
	client.APIClient
	value string
}

func (c encryptingClient) SwarmInit(ctx context.Context, o client.SwarmInitOptions) (client.SwarmInitResult, error) {
	o.Spec.Labels = map[string]string{cluster.LabelEncrypt: c.value}
	return c.APIClient.SwarmInit(ctx, o)
}
