package upkeep

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// The exit codes of `swarm health`, for monitoring.
const (
	exitDegraded = 1
	exitNoQuorum = 2
	exitUnknown  = 3
)

func newHealthCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "health [OPTIONS]",
		Short: "Show the health of the swarm's managers",
		Long: `Show the health of the swarm's managers as this manager sees it: the leader,
which managers are reachable, how many more may be lost, and each one's lag,
certificate expiry and free disk space. It works without a quorum.

Exit codes, for monitoring:
  0  healthy
  1  degraded, but changes are accepted
  2  no quorum or no leader, changes are refused
  3  unknown`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runHealth(cmd.Context(), dockerCLI, format)
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func runHealth(ctx context.Context, dockerCLI command.Cli, format string) error {
	unknown := func(err error) error { return cli.StatusError{StatusCode: exitUnknown, Status: err.Error()} }
	var h shoalapi.SwarmHealth
	body, err := daemon.GetJSON(ctx, dockerCLI, shoalapi.PathSwarmHealth, &h)
	if err == nil {
		err = daemon.Print(dockerCLI, format, body, func(w io.Writer) { printHealth(w, &h, time.Now()) }, h)
	}
	if err != nil {
		return unknown(err)
	}

	switch h.Status {
	case shoalapi.StatusOK:
		return nil
	case shoalapi.StatusNoQuorum:
		return cli.StatusError{StatusCode: exitNoQuorum}
	}

	return cli.StatusError{StatusCode: exitDegraded}
}

func printHealth(w io.Writer, h *shoalapi.SwarmHealth, now time.Time) {
	fmt.Fprintf(w, "Status: %s\n", h.Status)
	for _, r := range h.Reasons {
		fmt.Fprintf(w, "  %s\n", r)
	}

	fmt.Fprintf(w, "Managers: %d of %d reachable, %d needed, %d may be lost\n\n",
		h.Reachable, h.Voters, h.Quorum, h.Tolerance)

	t := daemon.NewTable(w, 10, "HOSTNAME", "ADDRESS", "STATUS", "LAG", "LAST CONTACT", "CERTIFICATE", "DISK FREE")
	for _, m := range h.Managers {
		cells := []string{m.Hostname, m.Addr, managerStatus(m), "", "", "", ""}
		if m.Reachable {
			cells[3], cells[4] = fmt.Sprint(m.Lag), "never"
			if m.LastContact >= 0 {
				cells[4] = m.LastContact.Round(time.Millisecond).String()
			}

			cells[5] = "expired"
			if left := m.CertificateNotAfter.Sub(now); left > 0 {
				cells[5] = units.HumanDuration(left)
			}

			if m.DiskTotal > 0 {
				cells[6] = fmt.Sprintf("%s (%d%%)", units.HumanSize(float64(m.DiskFree)), 100*m.DiskFree/m.DiskTotal)
			}
		}

		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}

	_ = t.Flush() // w is a buffer
	printWarnings(w, h.Warnings)
}

func managerStatus(m shoalapi.ManagerHealth) string {
	switch {
	case !m.Reachable:
		return "Unreachable"
	case m.Leader:
		return "Leader"
	case !m.Voter:
		return "Catching up"
	}

	return "Reachable"
}
