package dns

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

const standbyMark = " (standby)"

func newListCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := newTableCommand(dockerCLI, func(s *cluster.DNSStatus) []cluster.DNSName { return s.Names }, printNames)
	cmd.Use = "ls [OPTIONS]"
	cmd.Aliases = []string{"list"}
	cmd.Short = "List DNS names with their clusters, addresses and problems"
	return cmd
}

func newZonesCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := newTableCommand(dockerCLI, func(s *cluster.DNSStatus) []cluster.DNSZoneSpec { return s.Zones }, printZones)
	cmd.Use = "zones [OPTIONS]"
	cmd.Short = "List DNS zones and their settings"
	return cmd
}

// newTableCommand returns a command that prints one list of the status.
func newTableCommand[T any](
	dockerCLI command.Cli,
	rowsOf func(*cluster.DNSStatus) []T,
	printTable func(io.Writer, []T),
) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			status, body, err := fetchStatus(cmd.Context(), dockerCLI)
			if err != nil {
				return err
			}

			rows := rowsOf(status)

			return daemon.Print(dockerCLI, format, body, func(w io.Writer) { printTable(w, rows) }, rows...)
		},
	}

	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func printZones(w io.Writer, zones []cluster.DNSZoneSpec) {
	table := daemon.NewTable(w, 0)
	printRow(table, "ZONE", "PROVIDER", "SERVER", "SITE", "TTL", "ADDRESSES")
	for _, z := range zones {
		addrs := cmp.Or(strings.Join(z.Addresses, ", "), "automatic")
		if z.Standby {
			z.Site += standbyMark
		}
		printRow(table, z.Name, z.Provider, z.Server, z.Site, fmt.Sprintf("%.0fs", z.TTL.Seconds()), addrs)
	}
	table.Flush()
}

// printNames prints a row for each site of each name. Problems follow below, where they have room.
func printNames(w io.Writer, names []cluster.DNSName) {
	var problems []string
	table := daemon.NewTable(w, 0)
	printRow(table, "NAME", "SITE", "LEASE", "ADDRESSES")

	for _, n := range names {
		for _, s := range n.Sites {
			if s.Standby {
				s.Site += standbyMark
			}
			if s.Self {
				s.Site += " *" // as in `node ls`
			}
			printRow(table, n.Name, s.Site, describeLease(s), describeAddresses(n, s.Addresses))
		}

		if len(n.Sites) == 0 || len(n.Unleased) > 0 {
			printRow(table, n.Name, "", "none", describeAddresses(n, n.Unleased))
		}
		if n.Problem != "" {
			problems = append(problems, daemon.Printable(n.Name+": "+n.Problem))
		}
		if s, ok := n.FindTakeover(); ok {
			problems = append(problems, explainTakeover(n.Name, s))
		}
	}
	table.Flush()

	if len(problems) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(problems, "\n"))
	}
}

func describeAddresses(n cluster.DNSName, addrs []string) string {
	if n.Proxied && len(addrs) > 0 {
		return strings.Join(addrs, ", ") + " (proxied)"
	}
	return strings.Join(addrs, ", ")
}

// explainTakeover returns a note that names the standby, and tells how the primary cluster gets the name back.
func explainTakeover(name string, standby cluster.DNSSite) string {
	text := name + ": " + standby.Site + " has taken over"
	if standby.State == cluster.LeaseExpired || standby.State == cluster.LeaseIdle {
		text += ", but does not serve the name now"
	}

	if !standby.HasData {
		return wrap(text + ". The name returns by itself once the primary cluster is healthy.")
	}
	return wrap(text+". Its volumes may have newer data. Copy that to the primary cluster, and then run there:") +
		"\n    shoal dns reclaim '" + daemon.Printable(name) + "'"
}

func wrap(text string) string { return progress.Wrap(daemon.Printable(text), "  ") }

func describeLease(s cluster.DNSSite) string {
	switch s.State {
	case cluster.LeaseIdle:
		return "no running task"
	case cluster.LeaseExpired, cluster.LeaseWaiting:
		return s.State
	}
	return fmt.Sprintf("%s %s ago", s.State, s.Unchanged.Round(time.Second))
}

func printRow(w io.Writer, cells ...string) {
	for i, cell := range cells {
		cells[i] = daemon.Printable(cmp.Or(cell, "-"))
	}
	fmt.Fprintln(w, strings.Join(cells, "\t"))
}
