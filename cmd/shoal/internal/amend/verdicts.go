package amend

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/streams"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/status"
)

// columnGap separates the columns of Docker's tables.
const columnGap = "   "

// tableMarker adds the words of verdicts to the lines of one of Docker's tables, and returns the verdicts on its rows.
type tableMarker func(lines []string, verdicts []shoalapi.Verdict) (shown []shoalapi.Verdict)

// addVerdicts makes a list say what its counts hide, as in "0/0 (asleep)", and why a service is down. A script that has
// chosen its own format gets what Docker prints.
func (c *Cli) addVerdicts(list *cobra.Command, mark tableMarker) {
	run := list.RunE
	list.RunE = func(cmd *cobra.Command, args []string) error {
		hasOwnFormat := c.ConfigFile().ServicesFormat != "" && cmd.Flags().Lookup("quiet") != nil
		if cmd.Flags().Changed("quiet") || cmd.Flags().Changed("format") || hasOwnFormat {
			return run(cmd, args)
		}

		ctx, cancel := context.WithCancel(cmd.Context())
		defer cancel()

		fetched := make(chan []shoalapi.Verdict, 1)
		go func() { fetched <- daemon.FetchVerdicts(ctx, c.Cli, "") }()

		var table strings.Builder
		c.out = streams.NewOut(&table)
		err := run(cmd, args)
		c.out = nil
		if err != nil {
			cancel()
		}

		lines := strings.Split(table.String(), "\n")
		shown := mark(lines, <-fetched)
		fmt.Fprint(c.Out(), strings.Join(lines, "\n"))

		for _, v := range shown {
			if v.Health == shoalapi.HealthDown {
				daemon.WarnOfProblem(c, v)
			}
		}
		return err
	}
}

// describeMark returns what follows a count, or "" if the count and the mode say enough.
func describeMark(v shoalapi.Verdict) string {
	isUsual := slices.Contains(
		[]intent.Reason{intent.Serving, intent.Replacing, intent.WaitingForHooks, intent.Stopped},
		v.Intent.Reason)
	isPlanned := !isUsual && v.State == v.Intent.Effects().Word
	if v.Problem == "" && !isPlanned {
		return ""
	}
	return " (" + daemon.Printable(v.State) + ")"
}

// markServices adds to the column REPLICAS, where Docker too has notes in parentheses.
func markServices(lines []string, verdicts []shoalapi.Verdict) (shown []shoalapi.Verdict) {
	byName := map[string]shoalapi.Verdict{}
	for _, v := range verdicts {
		byName[v.Name] = v
	}

	// The columns before the image hold only ASCII, so a byte is a column there.
	imageAt, width := strings.Index(lines[0], "IMAGE"), 0
	starts := map[int]string{} // by line
	for i, line := range lines {
		fields := strings.Fields(line)
		if imageAt < 0 || len(line) < imageAt || len(fields) < 2 {
			continue
		}

		starts[i] = strings.TrimRight(line[:imageAt], " ")
		if v, hasVerdict := byName[fields[1]]; hasVerdict && i > 0 {
			starts[i] += describeMark(v)
			shown = append(shown, v)
		}
		width = max(width, len(starts[i]+columnGap), imageAt)
	}

	for i, start := range starts {
		lines[i] = fmt.Sprintf("%-*s%s", width, start, lines[i][imageAt:])
	}
	return shown
}

// markStacks adds to the column SERVICES, which is the last.
func markStacks(lines []string, verdicts []shoalapi.Verdict) (shown []shoalapi.Verdict) {
	byStack := map[string][]shoalapi.Verdict{}
	for _, v := range verdicts {
		byStack[v.Stack] = append(byStack[v.Stack], v)
	}

	for i, line := range lines {
		if name, _, _ := strings.Cut(line, columnGap); i > 0 && name != "" && len(byStack[name]) > 0 {
			v := status.Summarize(byStack[name])
			lines[i] += describeMark(v)
			shown = append(shown, v)
		}
	}
	return shown
}
