package service

import (
	"context"
	"fmt"
	"io"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newAutoscaleCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "autoscale [OPTIONS] SERVICE",
		Short: "Show the autoscaling status of a service",
		Long: `Show the autoscaling status of a service: its replica limits and targets, how
many replicas the current usage calls for and why, and the latest scaling
decisions with their reasons.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runAutoscale(cmd.Context(), dockerCLI, args[0], format)
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func runAutoscale(ctx context.Context, dockerCLI command.Cli, name, format string) error {
	var s shoalapi.ServiceScale
	path := shoalapi.PathServiceAutoscale.For(name)
	body, err := daemon.GetJSON(ctx, dockerCLI, path, &s)
	if err != nil {
		return err
	}
	return daemon.Print(dockerCLI, format, body, func(w io.Writer) { printScale(w, &s) }, s)
}

func printScale(w io.Writer, s *shoalapi.ServiceScale) {
	fmt.Fprintf(w, "Service:  %s\nReplicas: %d (from %d to %d)\n", s.ServiceName, s.Replicas, s.Min, s.Max)
	for _, t := range []struct {
		name    string
		percent float64
	}{{"CPU:     ", s.CPU}, {"Memory:  ", s.Memory}} {
		if t.percent > 0 {
			fmt.Fprintf(w, "%s aims at %g%% for each task\n", t.name, t.percent)
		}
	}

	if s.Connections > 0 {
		noun := "connections"
		if s.Connections == 1 {
			noun = "connection"
		}

		fmt.Fprintf(w, "Load:     aims at %g new %s a second for each task\n", s.Connections, noun)
	}

	fmt.Fprintf(w, "Windows:  %s up, %s down\nNow:      %s\n\n", s.UpWindow, s.DownWindow, s.Why)
	t := daemon.NewTable(w, 6, "CHANGED", "FROM", "TO", "REASON")
	for i := len(s.Decisions) - 1; i >= 0; i-- {
		d := s.Decisions[i]
		fmt.Fprintf(t, "%s\t%d\t%d\t%s\n", formatTime(d.At), d.From, d.To, d.Reason)
	}

	_ = t.Flush() // w is a buffer
}
