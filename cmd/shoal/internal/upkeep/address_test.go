package upkeep

import (
	"context"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
)

type warningDaemon struct{ client.APIClient }

func (warningDaemon) Info(context.Context, client.InfoOptions) (r client.SystemInfoResult, _ error) {
	r.Info.Warnings = []string{"WARNING: unrelated", "WARNING: advertised address 192.0.2.9"}
	return r, nil
}

type warningCLI struct{ command.Cli }

func (warningCLI) Client() client.APIClient { return warningDaemon{} }

func TestAddressWarning(t *testing.T) {
	var stderr strings.Builder
	dockerCLI, err := command.NewDockerCli(command.WithErrorStream(&stderr))
	if err != nil {
		t.Fatal(err)
	}

	cmd := &cobra.Command{Run: func(*cobra.Command, []string) {}}
	cmd.Flags().String(flagAdvertise, "", "")
	cmd.SetArgs([]string{"--advertise-addr=192.0.2.9"})
	addAddressWarning(cmd, warningCLI{dockerCLI})

	if err := cmd.Execute(); err != nil || stderr.String() != "WARNING: advertised address 192.0.2.9\n" {
		t.Errorf("printed %q: %v", &stderr, err)
	}
}
