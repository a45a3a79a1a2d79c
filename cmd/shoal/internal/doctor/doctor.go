// Package doctor adds `shoal doctor`, which checks the daemon's host and prints a report.
//
// The daemon runs the checks; if a local daemon is unreachable, the client runs them itself. The checks are in
// internal/monitor/doctor.
package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// exitFailure is the exit code if a check fails.
const exitFailure = 1

// maxReportSize is the response's read limit. A finding takes about 300 bytes.
const maxReportSize = 1 << 20

// AddCommands adds `doctor` to root.
func AddCommands(root *cobra.Command, dockerCLI command.Cli) {
	root.AddCommand(newCommand(dockerCLI, doctor.ThisHost))
}

type options struct {
	peers    []string
	dataRoot string
	format   string
}

func newCommand(dockerCLI command.Cli, host func() *doctor.Host) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "doctor [OPTIONS]",
		Short: "Check that the host meets Shoal's requirements",
		Long: `Check that the daemon's host meets Shoal's requirements: kernel, cgroups, runc
and nft, swarm ports, other programs' firewalls, IP forwarding, conntrack
table, MTU, clock, disk, and connectivity to the managers and to each --peer.
Each check prints its status, what was found and, if needed, a command to run.

If no daemon is running on this host, the client runs the checks itself.
Nothing is changed.

The exit code is 1 if a check fails. Warnings do not affect it.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runDoctor(cmd.Context(), dockerCLI, host, o)
		},
		DisableFlagsInUseLine: true,
	}

	defaults := doctor.DefaultFacts()
	f := cmd.Flags()
	f.StringArrayVar(&o.peers, "peer", nil,
		`Host that must be reachable on the swarm's ports (format: "HOST[:PORT]")`)
	f.StringVar(&o.dataRoot, "data-root", defaults.DataRoot, "Data directory to check if no daemon is running")
	daemon.AddFormatFlag(cmd, &o.format)
	return cmd
}

func runDoctor(ctx context.Context, dockerCLI command.Cli, host func() *doctor.Host, o options) error {
	var report doctor.Report
	path := shoalapi.PathDoctor + "?" + url.Values{"peer": o.peers}.Encode()
	body, err := daemon.DoJSON(ctx, dockerCLI, http.MethodGet, path, maxReportSize, &report)
	if err != nil {
		socket := dockerCLI.DockerEndpoint().Host
		if !client.IsErrConnectionFailed(err) || !strings.HasPrefix(socket, "unix://") || host() == nil {
			return err
		}

		report, body, err = examineLocally(ctx, host(), o, socket, err)
		if err != nil {
			return err
		}
	}

	printText := func(w io.Writer) { printReport(w, &report) }
	if err := daemon.Print(dockerCLI, o.format, body, printText, report.Findings...); err != nil {
		return err
	}
	if report.Failed() {
		return cli.StatusError{StatusCode: exitFailure}
	}

	return nil
}

// examineLocally runs the checks in the client, after connecting to socket failed with connErr. It returns the report
// and its JSON encoding.
func examineLocally(
	ctx context.Context,
	h *doctor.Host,
	o options,
	socket string,
	connErr error,
) (doctor.Report, []byte, error) {
	facts := doctor.DefaultFacts()
	facts.DataRoot, facts.Peers = o.dataRoot, o.peers
	finding := doctor.Finding{
		Check:  "daemon",
		Level:  doctor.Failure,
		Found:  "no daemon is listening at " + socket,
		Remedy: "systemctl start shoal",
	}
	if errors.Is(connErr, os.ErrPermission) {
		finding.Found, finding.Remedy = "this user may not use "+socket, "sudo shoal doctor"
	}

	report := h.Examine(ctx, facts)
	report.Findings = slices.Insert(report.Findings, 0, finding)
	body, err := json.Marshal(report)
	return *report, body, err
}

// printReport prints a table with one line per finding.
func printReport(w io.Writer, r *doctor.Report) {
	t := tabwriter.NewWriter(w, 8, 1, 2, ' ', 0)
	fmt.Fprintln(t, "CHECK\tSTATUS\tFOUND")
	for _, f := range r.Findings {
		found := strings.Join(strings.Fields(f.Found), " ")
		if f.Remedy != "" {
			found += "; run: " + f.Remedy
		}

		fmt.Fprintf(t, "%s\t%s\t%s\n", f.Check, f.Level, found)
	}

	_ = t.Flush() // w is a buffer
}
