// Package doctor adds `shoal doctor`, which checks the daemon's host and prints a report.
//
// The daemon runs the checks; if a local daemon is unreachable, the client runs them itself. The checks are in
// internal/monitor/doctor.
package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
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
	readOnly bool
}

func newCommand(dockerCLI command.Cli, host func() *doctor.Host) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "doctor [OPTIONS]",
		Short: "Check that the host meets Shoal's requirements",
		Long: `Check that the daemon's host meets Shoal's requirements: kernel, cgroups,
programs, swarm ports, other programs' firewalls, IP forwarding, conntrack
table, MTU, clock, disk, and connectivity to the managers and to each --peer.
Each check prints its status, what was found and, if needed, a command to run.

Active tests load Shoal's firewall rules in a separate namespace, run a
container, and send full-sized packets through the tunnels to up to ten other
nodes. The tests leave nothing behind.

If no daemon is running on this host, the client runs the checks itself.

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
	f.BoolVar(&o.readOnly, "read-only", false, "Skip the active tests")
	daemon.AddFormatFlag(cmd, &o.format)
	return cmd
}

func runDoctor(ctx context.Context, dockerCLI command.Cli, host func() *doctor.Host, o options) error {
	report, err := askDaemon(ctx, dockerCLI, o)
	if err != nil {
		socket := dockerCLI.DockerEndpoint().Host
		if !client.IsErrConnectionFailed(err) || !strings.HasPrefix(socket, "unix://") || host() == nil {
			return err
		}

		report = examineLocally(ctx, host(), o, socket, err)
	}

	body, err := json.Marshal(report)
	if err != nil {
		return err
	}

	_, width := dockerCLI.Out().GetTtySize()
	printText := func(w io.Writer) { printReport(w, report, int(width)) }
	if err := daemon.Print(dockerCLI, o.format, body, printText, report.Findings...); err != nil {
		return err
	}
	if report.Failed() {
		return cli.StatusError{StatusCode: exitFailure}
	}

	return nil
}

// askDaemon has the daemon examine its host. If the connection may only read, as behind a proxy, the report says that
// the trials were left out.
func askDaemon(ctx context.Context, dockerCLI command.Cli, o options) (*doctor.Report, error) {
	var report doctor.Report
	ask := func(method string) error {
		path := shoalapi.PathDoctor + "?" + url.Values{"peer": o.peers}.Encode()
		_, err := daemon.DoJSON(ctx, dockerCLI, method, path, maxReportSize, &report)
		return err
	}

	if o.readOnly {
		return &report, ask(http.MethodGet)
	}

	if err := ask(http.MethodPost); !errdefs.IsPermissionDenied(err) {
		return &report, err
	}

	skipped := doctor.Finding{Check: "trials", Level: doctor.Warning, Found: "not made: this connection may only read"}
	err := ask(http.MethodGet)
	report.Findings = append(report.Findings, skipped)
	return &report, err
}

// examineLocally runs the checks in the client, after connecting to socket failed with connErr.
func examineLocally(ctx context.Context, h *doctor.Host, o options, socket string, connErr error) *doctor.Report {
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

	if self, err := os.Executable(); err == nil && h.Superuser && !o.readOnly {
		output, _ := h.Run(ctx, "", filepath.Join(filepath.Dir(self), "shoald"), doctor.KernelTrialArg) // may be absent
		facts.Trial = doctor.ParseKernelTrial(string(output))
	}

	report := h.Examine(ctx, facts)
	report.Findings = slices.Insert(report.Findings, 0, finding)
	return report
}
