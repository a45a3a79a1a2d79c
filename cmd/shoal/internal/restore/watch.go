package restore

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	pollInterval = 250 * time.Millisecond
	namesShown   = 5
)

// Watch waits for the volumes and the services, and prints the result. It returns an error unless all are back.
func (r *Run) Watch(ctx context.Context, cli command.Cli) error {
	ctx, closeConnections := daemon.KeepConnections(ctx, cli.Client())
	defer closeConnections()

	if r.beganAt.IsZero() {
		if err := resume(ctx, cli); err != nil {
			return err
		}
	}

	s, err := poll(ctx, cli, describeFetching)
	if err != nil {
		return err
	}
	if s.Restore.Step != cluster.RestoreDone {
		return explainStop(s)
	}

	fetchedAt := time.Now()
	s, err = poll(ctx, cli, func(s shoalapi.RestoreStatus) string {
		if time.Since(fetchedAt) > r.timeout && r.timeout > 0 {
			return ""
		}
		return describeStarting(s)
	})
	if err != nil {
		return err
	}

	fmt.Fprint(cli.Out(), describeResult(s))
	if !r.beganAt.IsZero() {
		fmt.Fprintf(cli.Out(), "It took %s, of which %s for the data.\n",
			time.Since(r.beganAt).Round(time.Second), fetchedAt.Sub(r.beganAt).Round(time.Second))
	}
	return checkWhole(s)
}

// resume begins the moves again that have failed since an earlier command.
func resume(ctx context.Context, cli command.Cli) error {
	s, err := poll(ctx, cli, func(shoalapi.RestoreStatus) string { return "" })
	if err != nil {
		return err
	}

	fmt.Fprintf(cli.Out(), "Going on with the restore that began at %s.\n", daemon.FormatTime(s.Restore.BeganAt))
	for _, v := range s.Volumes {
		if v.Err == "" || v.To == "" {
			continue
		}

		req := cluster.VolumeRequest{Volume: v.ID, Node: v.To}
		req.Backup = v.Backup.Ref(v.Place)
		if err := daemon.SendJSON(ctx, cli, http.MethodPost, shoalapi.PathVolumeRestore, req, nil); err != nil {
			return daemon.WithoutPreamble(err)
		}
	}
	return nil
}

// poll prints each new line that describe returns, until that is empty. It outlasts an election or a daemon's restart.
func poll(
	ctx context.Context, cli command.Cli, describe func(shoalapi.RestoreStatus) string,
) (s shoalapi.RestoreStatus, err error) {
	printed, heardAt := "", time.Now()
	err = daemon.Poll(ctx, pollInterval, func() (done bool, err error) {
		s, err = FetchStatus(ctx, cli)
		switch {
		case err == nil && s.Restore != nil:
		case time.Since(heardAt) < daemon.MaxSilence:
			return false, nil
		default:
			return false, errors.Join(err, errors.New("the manager no longer tells of the restore: repeat the command"))
		}

		line := describe(s)
		if line != "" && line != printed {
			fmt.Fprintln(cli.Out(), daemon.Printable(line))
		}

		printed, heardAt = line, time.Now()
		return line == "", nil
	})
	return s, err
}

func describeFetching(s shoalapi.RestoreStatus) string {
	if s.Restore.Step == cluster.RestoreJoining && len(s.Absent) > 0 || s.Restore.Step == cluster.RestoreDone {
		return ""
	}

	var names []string
	for _, v := range s.Volumes {
		if v.To != "" && v.Err == "" {
			names = append(names, v.Ref)
		}
	}

	switch {
	case len(names) > 0:
		return "Fetching " + text.ListSome(names, namesShown) + "."
	case slices.ContainsFunc(s.Volumes, hasFailed):
		return ""
	}
	return "The volumes are fetched."
}

func hasFailed(v shoalapi.MissingVolume) bool { return v.To != "" && v.Err != "" }

func describeStarting(s shoalapi.RestoreStatus) string {
	var names []string
	for _, svc := range s.Services {
		if svc.Awaited {
			names = append(names, svc.Name)
		}
	}

	if len(names) == 0 {
		return ""
	}
	return "Starting " + text.ListSome(names, namesShown) + "."
}

// explainStop returns why a restore needs a person before any task can start.
func explainStop(s shoalapi.RestoreStatus) error {
	if s.Restore.Step == cluster.RestoreJoining {
		return fmt.Errorf("the restore waits for %s: repeat shoal up --restore with all its machines.\n%s",
			text.List(s.Absent), startOver)
	}

	var b strings.Builder
	for _, v := range s.Volumes {
		if hasFailed(v) {
			fmt.Fprintf(&b, "volume %s cannot be restored from backup %.8s: %s\n"+
				"  For an earlier one: shoal volume restore --from %s --at TIME --to %s %s\n"+
				"  To start empty: shoal volume forget %[6]s\n", v.Ref, v.Backup.ID, v.Err, v.Place, v.To, v.ID)
		}
	}
	return errors.New(daemon.PrintableLines(b.String() + "No task has started. Repeat the command to go on"))
}

func checkWhole(s shoalapi.RestoreStatus) error {
	var lacks []string
	if down := len(s.Services) - countUp(s); down > 0 {
		lacks = append(lacks, text.Count(down, "service"))
	}
	if len(s.Volumes) > 0 {
		lacks = append(lacks, text.Count(len(s.Volumes), "volume"))
	}

	if len(lacks) == 0 {
		return nil
	}
	return fmt.Errorf("the swarm runs, but lacks %s: see above", text.List(lacks))
}

func countUp(s shoalapi.RestoreStatus) (up int) {
	for _, svc := range s.Services {
		if svc.Problem == "" {
			up++
		}
	}
	return up
}
