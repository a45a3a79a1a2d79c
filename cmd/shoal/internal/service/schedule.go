package service

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newScheduleCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "schedule [OPTIONS] [SERVICE]",
		Short: "Show scheduled jobs",
		Long: `List the scheduled jobs with their last and next run. With SERVICE, show that
job's recent runs, including skipped runs and why they were skipped.`,
		Args: cli.RequiresMaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runSchedule(cmd.Context(), dockerCLI, strings.Join(args, ""), format)
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func runSchedule(ctx context.Context, dockerCLI command.Cli, name, format string) error {
	path := shoalapi.PathSchedules
	if name != "" {
		path = shoalapi.PathServiceSchedule.For(name)
	}

	var all []shoalapi.JobSchedule
	into := any(&all)
	if name != "" {
		all = make([]shoalapi.JobSchedule, 1)
		into = &all[0]
	}

	body, err := daemon.GetJSON(ctx, dockerCLI, path, into)
	if err != nil {
		return err
	}

	return daemon.Print(dockerCLI, format, body, func(w io.Writer) {
		if name != "" {
			printSchedule(w, &all[0], time.Now())
		} else {
			printSchedules(w, all, time.Now())
		}
	}, all...)
}

func printSchedules(w io.Writer, all []shoalapi.JobSchedule, now time.Time) {
	t := daemon.NewTable(w, 10, "NAME", "SCHEDULE", "TIME ZONE", "NEXT RUN", "LAST RUN", "RESULT")
	for i := range all {
		s := &all[i]
		last, result := "", ""
		if r := lastRun(s); r != nil {
			last, result = units.HumanDuration(now.Sub(r.StartedAt))+" ago", string(r.Result)
		}

		cells := []string{s.ServiceName, s.Schedule, timeZone(s), formatNextRun(s, now), last, result}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}

	_ = t.Flush() // w is a buffer
}

func printSchedule(w io.Writer, s *shoalapi.JobSchedule, now time.Time) {
	fmt.Fprintf(w, "Service:     %s\nSchedule:    %s %s\nConcurrency: %s\nDeadline:    %s\nNext run:    %s\n\n",
		s.ServiceName, s.Schedule, timeZone(s), s.Concurrency, s.Deadline, formatNextRun(s, now))
	t := daemon.NewTable(w, 6, "RUN", "SCHEDULED", "STARTED", "TOOK", "RESULT", "REASON")
	for i := len(s.Runs) - 1; i >= 0; i-- {
		r := s.Runs[i]
		number, took := "-", ""
		if r.Run != 0 {
			number = fmt.Sprint(r.Run)
		}

		if !r.EndedAt.IsZero() {
			took = r.EndedAt.Sub(r.StartedAt).Round(time.Millisecond).String()
		}

		cells := []string{number, formatTime(r.Scheduled), formatTime(r.StartedAt), took, string(r.Result), r.Reason}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}

	_ = t.Flush() // w is a buffer
}

func timeZone(s *shoalapi.JobSchedule) string {
	if s.Timezone == "" {
		return "UTC"
	}
	return s.Timezone
}

func formatNextRun(s *shoalapi.JobSchedule, now time.Time) string {
	switch {
	case s.Suspended:
		return "suspended"
	case s.Next.IsZero():
		return ""
	}
	return fmt.Sprintf("%s (in %s)", formatTime(s.Next), units.HumanDuration(max(0, s.Next.Sub(now))))
}

// lastRun returns the latest run that was not skipped, or nil.
func lastRun(s *shoalapi.JobSchedule) *cluster.JobRun {
	for i := len(s.Runs) - 1; i >= 0; i-- {
		if s.Runs[i].Run != 0 {
			return &s.Runs[i]
		}
	}
	return nil
}

func formatTime(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Format(time.RFC3339)
}

func newRunCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "run SERVICE",
		Short: "Run a job now",
		Long: `Run a job now, regardless of its schedule, and print the run's number. The
command fails if a run is in progress and the job's schedule forbids
concurrent runs. It does not wait: 'service ps' shows how the run ends.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var r shoalapi.RunStarted
			path := shoalapi.PathServiceRun.For(args[0])
			_, err := daemon.DoJSON(cmd.Context(), dockerCLI, http.MethodPost, path, daemon.MaxShortResponse, &r)
			if err != nil {
				return err
			}

			fmt.Fprintf(dockerCLI.Out(), "%s: run %d\n", args[0], r.Run)
			return nil
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
}
