package upkeep

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	tableWidth = 80
	columnGap  = 3
)

func newPortsCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "ports [OPTIONS]",
		Short: "List the swarm's open ports and their IP allowlists",
		Long: `List the ports that Shoal opens, who may connect to them, and how many packets
their IP allowlists have dropped. Set a service's allowlist with the label
shoal.publish.from. For the reverse proxy and the web console, use the --from
option of 'shoal edge enable' and 'shoal console serve'.

A second table says who gets in at each host name and path of the reverse proxy,
and at the ports that lead around a site's login. A third lists the locks: the
checks that stay until somebody runs 'shoal unlock'.

A machine's own firewall may block more traffic, which 'shoal doctor' reports.
Containers on the host network open their ports themselves, and are not
listed.`,
		Example: `  shoal service update --label-add shoal.publish.from=203.0.113.7 db
  shoal ports`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runPorts(cmd.Context(), dockerCLI, format) },

		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func runPorts(ctx context.Context, dockerCLI command.Cli, format string) error {
	var list shoalapi.Ports
	body, err := daemon.DoJSON(ctx, dockerCLI, http.MethodGet, shoalapi.PathPorts, maxCheckSize, &list)
	if err != nil {
		return err
	}

	for _, n := range list.Silent {
		warning := fmt.Sprintf("WARNING: %s's own ports and counts are missing: %s", n.Hostname, n.Why)
		fmt.Fprintln(dockerCLI.Err(), progress.Wrap(daemon.Printable(warning), "  "))
	}

	return daemon.Print(dockerCLI, format, body, func(w io.Writer) {
		printPorts(w, list.Ports)
		printEndpoints(w, list.Endpoints)
		printLocks(w, list.Locks)
	}, list.Ports...)
}

// printPorts prints a line for each address and each entry of a list, so that the table stays narrow.
func printPorts(w io.Writer, ports []shoalapi.OpenPort) {
	t := tabwriter.NewWriter(w, 0, 0, columnGap, ' ', 0)
	fmt.Fprintln(t, "PORT\tSERVICE\tNODES\tDROPPED\tFROM")
	for _, p := range ports {
		dropped, where := "-", []string{p.Nodes}
		if p.Dropped != nil {
			dropped = fmt.Sprint(*p.Dropped)
		}
		for _, at := range p.At {
			where = append(where, "at "+at)
		}

		columns := [][]string{{p.Port}, {p.Service}, where, {dropped}, p.From}
		for line := range max(len(where), len(p.From)) {
			cells := make([]string, len(columns))
			for i, column := range columns {
				if line < len(column) {
					cells[i] = daemon.Printable(column[line])
				}
			}
			fmt.Fprintln(t, strings.Join(cells, "\t"))
		}
	}

	_ = t.Flush() // w is a buffer
}

func printEndpoints(w io.Writer, endpoints []shoalapi.PublicEndpoint) {
	rows := [][3][]string{{{"ADDRESS"}, {"SERVICE"}, {"WHO GETS IN"}}}
	for _, e := range endpoints {
		rows = append(rows, [3][]string{{e.Address}, e.Services, {strings.Join(e.Access, " + ")}})
	}
	printNarrowTable(w, rows)
}

func printLocks(w io.Writer, locks []shoalapi.Lock) {
	rows := [][3][]string{{{"LOCKED ADDRESS"}, {"SERVICE"}, {"MUST KEEP"}}}
	for _, l := range locks {
		lines := map[shoalapi.LockState][]string{
			shoalapi.LockLive:     {l.Class},
			shoalapi.LockKept:     {l.Class + " (not in use)"},
			shoalapi.LockBlocking: {l.Class + " (missing, so 503)"},
			shoalapi.LockUnlocked: {"nothing: unlocked for the next change"},
		}[l.State]
		for _, address := range l.Exceptions {
			lines = append(lines, "except "+address)
		}
		rows = append(rows, [3][]string{{l.Address}, {cmp.Or(l.Service, l.Stack, "any")}, lines})
	}
	printNarrowTable(w, rows)
}

// printNarrowTable prints nothing for a header alone. It breaks the longest cells until the table fits.
func printNarrowTable(w io.Writer, rows [][3][]string) {
	if len(rows) == 1 {
		return
	}

	var widths [3]int
	for _, row := range rows {
		for i, cell := range row {
			for _, entry := range cell {
				widths[i] = max(widths[i], utf8.RuneCountInString(daemon.Printable(entry)))
			}
		}
	}
	for widths[0]+widths[1]+widths[2] > tableWidth-2*columnGap {
		widths[slices.Index(widths[:], slices.Max(widths[:]))]--
	}

	fmt.Fprintln(w)
	for _, row := range rows {
		for i, cell := range row {
			row[i] = breakLines(cell, widths[i])
		}

		for line := range max(len(row[0]), len(row[1]), len(row[2])) {
			var out string
			for i, cell := range row {
				entry := ""
				if line < len(cell) {
					entry = cell[line]
				}
				out += fmt.Sprintf("%-*s", widths[i]+columnGap, entry)
			}
			fmt.Fprintln(w, strings.TrimRight(out, " "))
		}
	}
}

// breakLines returns the entries as lines of at most width characters. It breaks at a space if there is one.
func breakLines(entries []string, width int) (lines []string) {
	for _, entry := range entries {
		rest := []rune(daemon.Printable(entry))
		for len(rest) > width {
			end := width
			for end > 0 && rest[end] != ' ' {
				end--
			}

			end = cmp.Or(end, width)
			lines, rest = append(lines, string(rest[:end])), []rune(strings.TrimLeft(string(rest[end:]), " "))
		}
		lines = append(lines, string(rest))
	}
	return lines
}
