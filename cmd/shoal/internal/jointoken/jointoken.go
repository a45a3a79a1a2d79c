// Package jointoken adds the flags for one-time join tokens to `swarm join-token`.
//
// The client chooses a token's secret and sends only its digest, so that a repeated request has the same result.
package jointoken

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

type options struct {
	once, list bool
	lifetime   time.Duration
	revoke     string
}

// AddFlags adds --once, --expires, --list and --revoke to `swarm join-token` under root.
func AddFlags(root *cobra.Command, dockerCLI command.Cli) {
	cmd, _, err := root.Find([]string{"swarm", "join-token"})
	if err != nil || cmd.RunE == nil {
		return
	}

	var o options
	flags := cmd.Flags()
	flags.BoolVar(&o.once, "once", false, "Create a token that admits only one node, and expires")
	flags.Var(timespec.NewFlag(&o.lifetime, time.Hour), "expires", "With --once, how long the token is valid, up to 7d")
	flags.Lookup("expires").DefValue = "1h"
	flags.BoolVar(&o.list, "list", false, "List the one-time tokens of both roles")
	flags.StringVar(&o.revoke, "revoke", "", "Revoke the one-time token with this `ID`")

	checkRole, showShared := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := checkFlags(cmd, o); err != nil {
			return err
		}
		if o.list || o.revoke != "" {
			return cli.NoArgs(cmd, args)
		}
		return checkRole(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		quiet, _ := flags.GetBool("quiet") // docker/cli's flag
		switch {
		case o.once:
			return createToken(cmd.Context(), dockerCLI, swarm.NodeRole(args[0]), o.lifetime, quiet)
		case o.list:
			return listTokens(cmd.Context(), dockerCLI, quiet)
		case o.revoke != "":
			return revokeToken(cmd.Context(), dockerCLI, o.revoke)
		}
		return showShared(cmd, args)
	}
}

// checkFlags refuses what would otherwise print a shared token to a user who has asked for something else.
func checkFlags(cmd *cobra.Command, o options) error {
	var given []string
	for _, name := range []string{"once", "list", "revoke", "rotate"} {
		if cmd.Flags().Changed(name) {
			given = append(given, "--"+name)
		}
	}

	switch {
	case len(given) > 1:
		return fmt.Errorf("%s cannot be combined: give one of them", strings.Join(given, " and "))
	case cmd.Flags().Changed("expires") && !o.once:
		return errors.New("only a one-time token expires: add --once")
	case cmd.Flags().Changed("revoke") && (o.revoke == "" || strings.Contains(o.revoke, "-")):
		return errors.New("--revoke takes an ID from 'shoal swarm join-token --list'")
	}
	return nil
}

func createToken(
	ctx context.Context, dockerCLI command.Cli, role swarm.NodeRole, lifetime time.Duration, quiet bool,
) error {
	inspected, err := dockerCLI.Client().SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return err
	}

	// The text before the secret identifies the swarm's CA. A secret has the form of an ID.
	shared := inspected.Swarm.JoinTokens.Worker
	token := shared[:strings.LastIndex(shared, "-")+1] + cluster.NewID()
	request := shoalapi.JoinTokenRequest{Role: role, Digest: cluster.HashToken(token), Lifetime: lifetime}
	err = daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathJoinTokens, request, nil)
	if err != nil || dryrun.IsActive(dockerCLI) {
		return err
	}

	if quiet {
		_, err = fmt.Fprintln(dockerCLI.Out(), token)
		return err
	}

	_, err = fmt.Fprintf(dockerCLI.Out(),
		"To add one %s to this swarm, run this command before %s:\n\n    shoal swarm join --token %s %s\n\n",
		role, daemon.FormatTime(time.Now().Add(lifetime)), token, findManagerAddress(ctx, dockerCLI))
	return err
}

// findManagerAddress returns a placeholder if it fails, since the token exists by then and cannot be shown again.
func findManagerAddress(ctx context.Context, dockerCLI command.Cli) string {
	if result, err := dockerCLI.Client().Info(ctx, client.InfoOptions{}); err == nil {
		for _, peer := range result.Info.Swarm.RemoteManagers {
			if peer.NodeID == result.Info.Swarm.NodeID {
				return peer.Addr
			}
		}
	}
	return "MANAGER:2377"
}

func listTokens(ctx context.Context, dockerCLI command.Cli, quiet bool) error {
	format := ""
	if quiet {
		format = "{{.ID}}"
	}
	return daemon.PrintList(ctx, dockerCLI, shoalapi.PathJoinTokens, format, printTokens)
}

func printTokens(w io.Writer, tokens []shoalapi.JoinTokenStatus) {
	table := daemon.NewTable(w, 0, "ID", "ROLE", "EXPIRES", "CREATED BY", "USED BY")
	for _, t := range tokens {
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\n", t.ID, t.Role, daemon.FormatTime(t.ExpiresAt),
			daemon.Printable(t.CreatedBy), cmp.Or(daemon.Printable(t.UsedBy), "-"))
	}
	table.Flush()
}

func revokeToken(ctx context.Context, dockerCLI command.Cli, id string) error {
	resp, err := daemon.Do(ctx, dockerCLI, http.MethodDelete, shoalapi.PathJoinToken.For(id), "", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	_, err = fmt.Fprintln(dockerCLI.Out(), id)
	return err
}
