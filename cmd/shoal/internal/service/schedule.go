package service

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
)

// maxSchedulesSize is the response's read limit. A service with its runs takes about 2,000 bytes.
const maxSchedulesSize = 64 << 20

// jobSchedule is a job's schedule and recent runs. Its fields are documented in internal/control.
type jobSchedule struct {
	ServiceID, ServiceName string
	Schedule               string
	Timezone               string
	Concurrency            string
	Deadline               string
	Suspended              bool
	Next                   time.Time
	Runs                   []jobRun
}

type jobRun struct {
	Run                           uint64
	Scheduled, StartedAt, EndedAt time.Time
	Result, Reason                string
}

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
	path := "/shoal/v1/schedules"
	if name != "" {
		path = "/shoal/v1/services/" + url.PathEscape(name) + "/schedule"
	}

	var all []jobSchedule
	into := any(&all)
	if name != "" {
		all = make([]jobSchedule, 1)
		into = &all[0]
	}

	body, err := daemon.DoJSON(ctx, dockerCLI, http.MethodGet, path, maxSchedulesSize, into)
	if err != nil {
		return err
	}

	values := make([]any, len(all))
	for i := range all {
		values[i] = all[i]
	}

	return daemon.Print(dockerCLI, format, body, func(w io.Writer) {
		if name != "" {
			all[0].print(w, time.Now())
		} else {
			printSchedules(w, all, time.Now())
		}
	}, values...)
}

func printSchedules(w io.Writer, all []jobSchedule, now time.Time) {
	t := tabwriter.NewWriter(w, 10, 1, 3, ' ', 0)
	fmt.Fprintln(t, "NAME\tSCHEDULE\tTIME ZONE\tNEXT RUN\tLAST RUN\tRESULT")
	for _, s := range all {
		last, result := "", ""
		if r := s.lastRun(); r != nil {
			last, result = units.HumanDuration(now.Sub(r.StartedAt))+" ago", r.Result
		}

		cells := []string{s.ServiceName, s.Schedule, s.zone(), s.formatNextRun(now), last, result}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}

	_ = t.Flush() // w is a buffer
}

func (s *jobSchedule) print(w io.Writer, now time.Time) {
	fmt.Fprintf(w, "Service:     %s\nSchedule:    %s %s\nConcurrency: %s\nDeadline:    %s\nNext run:    %s\n\n",
		s.ServiceName, s.Schedule, s.zone(), s.Concurrency, s.Deadline, s.formatNextRun(now))
	t := tabwriter.NewWriter(w, 6, 1, 3, ' ', 0)
	fmt.Fprintln(t, "RUN\tSCHEDULED\tSTARTED\tTOOK\tRESULT\tREASON")
	for i := len(s.Runs) - 1; i >= 0; i-- {
		r := s.Runs[i]
		number, took := "-", ""
		if r.Run != 0 {
			number = fmt.Sprint(r.Run)
		}

		if !r.EndedAt.IsZero() {
			took = r.EndedAt.Sub(r.StartedAt).Round(time.Millisecond).String()
		}

		cells := []string{number, formatTime(r.Scheduled), formatTime(r.StartedAt), took, r.Result, r.Reason}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}

	_ = t.Flush() // w is a buffer
}

func (s *jobSchedule) zone() string {
	if s.Timezone == "" {
		return "UTC"
	}
	return s.Timezone
}

func (s *jobSchedule) formatNextRun(now time.Time) string {
	switch {
	case s.Suspended:
		return "suspended"
	case s.Next.IsZero():
		return ""
	}
	return fmt.Sprintf("%s (in %s)", formatTime(s.Next), units.HumanDuration(max(0, s.Next.Sub(now))))
}

// lastRun returns the latest run that was not skipped, or nil.
func (s *jobSchedule) lastRun() *jobRun {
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
concurrent runs.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var r struct{ Run uint64 }
			path := "/shoal/v1/services/" + url.PathEscape(args[0]) + "/run"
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
