package stack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func fetchFollowing(ctx context.Context, dockerCLI command.Cli, stack string) (f shoalapi.Following, err error) {
	_, err = daemon.GetJSON(ctx, dockerCLI, shoalapi.PathFollow.For(stack), &f)
	return f, err
}

// showCommitLog prints the log of each attempt at a commit, oldest first. It follows an attempt that is running.
func showCommitLog(ctx context.Context, dockerCLI command.Cli, stack, commit string) error {
	ctx, closeConnections := daemon.KeepConnections(ctx, dockerCLI.Client())
	defer closeConnections()

	f, err := fetchFollowing(ctx, dockerCLI, stack)
	if err != nil {
		return err
	}

	attempts, err := selectAttempts(f, commit)
	if err != nil {
		return err
	}

	var failures error
	for i, a := range attempts {
		if len(attempts) > 1 {
			fmt.Fprintf(dockerCLI.Out(), "# Attempt %d of %d, %s ago\n", i+1, len(attempts), ageOf(a.StartedAt))
		}

		// One lost log must not hide the others. The cluster state still has its last lines.
		if err := streamLog(ctx, dockerCLI, stack, a.ID); err != nil {
			printLines(dockerCLI.Out(), "", a.Result.Details)
			failures = err
		}

		result := refreshResult(ctx, dockerCLI, stack, a)
		printLines(dockerCLI.Out(), "", result.Error)
		fmt.Fprintln(dockerCLI.Out(), "Result:", result.State)
	}
	return failures
}

// refreshResult returns the result of an attempt that may have ended while its log was printed.
func refreshResult(ctx context.Context, cli command.Cli, stack string, a cluster.FollowAttempt) cluster.FollowResult {
	if a.Result.State.Ended() {
		return a.Result
	}

	f, _ := fetchFollowing(ctx, cli, stack) // without an answer, the earlier state is shown
	for _, current := range f.Attempts {
		if current.ID == a.ID {
			return current.Result
		}
	}
	return a.Result
}

// selectAttempts returns the attempts at the one commit whose ID begins with prefix.
func selectAttempts(f shoalapi.Following, prefix string) (found []cluster.FollowAttempt, err error) {
	if prefix == "" {
		return nil, errors.New("--log needs the start of a commit's ID: see 'shoal stack following " + f.Stack + "'")
	}

	for _, a := range f.Attempts {
		if !strings.HasPrefix(a.Result.Commit.ID, strings.ToLower(prefix)) {
			continue
		}
		if len(found) > 0 && found[0].Result.Commit.ID != a.Result.Commit.ID {
			return nil, fmt.Errorf("several commits of stack %s begin with %s: give more digits", f.Stack, prefix)
		}
		found = append(found, a)
	}

	if len(found) == 0 {
		return nil, fmt.Errorf("stack %s has no log of commit %.50q: Shoal keeps the last %d attempts.\n"+
			"To list them: shoal stack following %[1]s", f.Stack, prefix, cluster.MaxFollowAttempts)
	}
	return found, nil
}

// streamLog prints an attempt's log until it is complete.
func streamLog(ctx context.Context, dockerCLI command.Cli, stack, attempt string) error {
	offset := 0
	return daemon.Poll(ctx, followPollInterval, func() (bool, error) {
		query := url.Values{"attempt": {attempt}, "offset": {strconv.Itoa(offset)}}
		path := shoalapi.PathFollowLog.For(stack) + "?" + query.Encode()

		var part shoalapi.FollowLog
		if _, err := daemon.GetJSON(ctx, dockerCLI, path, &part); err != nil {
			return false, err
		}
		if dropped := part.Offset - offset; dropped > 0 {
			fmt.Fprintf(dockerCLI.Out(), "(%s of this log were not kept)\n", units.BytesSize(float64(dropped)))
		}

		printLines(dockerCLI.Out(), "", part.Text)
		offset = part.Next
		return !part.IsRunning, nil
	})
}

// printAttempts lists a stack's attempts, newest first.
func printAttempts(w io.Writer, f shoalapi.Following) {
	if len(f.Attempts) == 0 {
		return
	}

	table := daemon.NewTable(w, 0)
	fmt.Fprintln(table, "\nSTARTED\tRESULT\tCOMMIT")
	for _, a := range slices.Backward(f.Attempts) {
		commit := a.Result.Commit.ShortID() + " " + shortenSubject(a.Result.Commit.Subject)
		fmt.Fprintf(table, "%s ago\t%s\t%s\n", ageOf(a.StartedAt), a.Result.State, commit)
	}

	table.Flush()
	fmt.Fprintln(w, "To read a log: shoal stack history --log COMMIT", f.Stack)
}

// adviseOnFailure returns what to do about the last commit, which has failed.
func adviseOnFailure(f shoalapi.Following) string {
	advice := "push another, or run 'shoal stack sync " + f.Stack + "'"
	if len(f.Attempts) == 0 {
		return advice
	}

	last := f.Attempts[len(f.Attempts)-1]
	if len(last.NeedsAllow) > 0 {
		flags := daemon.Printable(shoalapi.FormatAllowFlags(last.NeedsAllow))
		advice = "a safety check refused it.\nTo deploy it anyway: shoal stack sync " + flags + " " + f.Stack
	}
	if len(last.MissingVariables) > 0 {
		target := f.Stack
		if f.PreviewOf != "" {
			target = f.PreviewOf + " --previews"
		}
		advice += "\nShoal retries by itself after: shoal env set -p " + target + " " +
			daemon.Printable(last.MissingVariables[0]) + "=VALUE"
	}
	return advice + "\nWhole log: shoal stack history --log " + last.Result.Commit.ShortID() + " " + f.Stack
}
