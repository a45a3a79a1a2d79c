package edge

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newListCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:     "ls [OPTIONS]",
		Aliases: []string{"list"},
		Short:   "List host names with their services, certificates and problems",
		RunE: func(cmd *cobra.Command, _ []string) error {
			status, body, err := fetchStatus(cmd.Context(), dockerCLI, checkPath)
			showsNodes := !errdefs.IsPermissionDenied(err)
			if !showsNodes {
				status, body, err = fetchStatus(cmd.Context(), dockerCLI, shoalapi.PathEdge)
			}
			if err != nil {
				return err
			}
			if !status.Enabled && format != "json" {
				return errors.New("the edge is disabled: run 'shoal edge enable --email ADDRESS'")
			}

			problems := []string{"Not checked: the nodes that serve these. That requires the admin role."}
			if showsNodes {
				problems = nodeProblems(status)
			}

			text := func(w io.Writer) { printStatus(w, status, problems) }
			return daemon.Print(dockerCLI, format, body, text, status.Routes...)
		},
	}

	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

// printStatus prints a table of the routes. Their problems follow below it, after the given ones.
func printStatus(w io.Writer, status *cluster.EdgeStatus, problems []string) {
	table := daemon.NewTable(w, 0, "HOST", "PATH", "SERVICE", "TASKS", "CERTIFICATE")

	for _, r := range status.Routes {
		service, tasks := r.Service, "-"
		if r.Port != 0 {
			service = fmt.Sprintf("%s:%d", r.Service, r.Port)
			tasks = fmt.Sprintf("%d/%d", r.Running, r.Desired)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\n",
			daemon.Printable(r.Host), daemon.Printable(r.Path), service, tasks, describeCertificate(r))

		for _, problem := range listNotes(r) {
			if line := daemon.Printable(r.Host + " (" + r.Service + "): " + problem); !slices.Contains(problems, line) {
				problems = append(problems, line)
			}
		}
	}
	table.Flush()

	for _, warning := range status.Warnings {
		problems = append(problems, daemon.Printable(warning))
	}
	if len(problems) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(problems, "\n"))
	}
}

// listNotes returns the reasons why visitors cannot reach a route.
func listNotes(r cluster.EdgeRoute) (notes []string) {
	if r.InMaintenance {
		notes = append(notes, "in maintenance")
	}
	switch {
	case r.HasOpenPaths:
		notes = append(notes, "visitors must sign in, except at its open paths")
	case r.RequiresSignIn:
		notes = append(notes, "visitors must sign in")
	}
	return append(notes, r.Problems...)
}

func describeCertificate(r cluster.EdgeRoute) string {
	var source string
	if r.CertificateSource == cluster.CertificateOwn {
		source = "own, "
	}

	switch r.Certificate {
	case cluster.CertificateValid:
		return source + "valid until " + r.NotAfter.Format(time.DateOnly)
	case cluster.CertificateExpired:
		return source + "expired on " + r.NotAfter.Format(time.DateOnly)
	case cluster.CertificateNone:
		return "none (HTTP)"
	}
	return r.Certificate
}

func nodeProblems(status *cluster.EdgeStatus) (problems []string) {
	if len(status.Nodes) == 0 {
		return []string{fmt.Sprintf("no node meets the constraints %q: change them with 'shoal edge enable'",
			status.Spec.Constraints)}
	}

	for _, n := range status.Nodes {
		if n.Problem != "" {
			problems = append(problems, daemon.Printable("node "+n.Hostname+": "+n.Problem))
		}
	}

	return problems
}
