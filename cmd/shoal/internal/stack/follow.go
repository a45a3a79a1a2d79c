package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/git"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/policy"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// followPollInterval is how often `stack follow` and `stack sync` ask for the leader's progress.
const followPollInterval = 250 * time.Millisecond

func newFollowCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	var spec shoalapi.FollowRequest
	var source, caFile string
	cmd := managerCommand(&cobra.Command{
		Use:   "follow [OPTIONS] --git URL[#REF] STACK",
		Short: "Deploy a stack from Git, now and at each push",
		Long: `Deploy a stack from a branch or tag of a Git repository, and again whenever a
commit changes the stack. Shoal checks the repository every minute, and
immediately after a webhook.

URL                     --secret HOLDS
https://HOST/PATH       TOKEN or USER:TOKEN; not needed for a public repository
USER@HOST:PATH          a private key; without one, Shoal creates a deploy key

Shoal removes services that you delete from the Compose file. To change an
option, repeat the command with all its options.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if source == "" {
				return errors.New("give the repository with --git URL, or --git URL#BRANCH")
			}

			var err error
			spec.Allow, err = readAllowFlag(cmd.Flags(), shoalapi.GitSafetyChecks...)
			if err != nil {
				return err
			}

			spec.URL, spec.Ref, _ = strings.Cut(source, "#")
			spec.URL = git.WithoutUser(spec.URL)
			spec.CACert, err = daemon.ReadCertificates(caFile)
			if err != nil {
				return err
			}

			err = sendFollow(cmd.Context(), dockerCLI, args[0], spec)
			if err != nil || dockerCLI.InDryRun() {
				return err
			}

			fmt.Fprintln(dockerCLI.Out(), "Stack", args[0], "follows", spec.Source())
			if spec.Unfenced {
				fmt.Fprintln(dockerCLI.Err(), "WARNING: whoever can push to it is root on every node")
			}
			if spec.Secret == "" {
				showDeployKey(cmd.Context(), dockerCLI, args[0])
			}
			return awaitFollow(cmd, dockerCLI, args[0], true)
		},
	})

	flags := cmd.Flags()
	addFollowFlags(flags, &spec.FollowSpec)
	policy.AddSafeFlag(flags, &spec.SafePolicy)
	flags.StringVar(&caFile, "ca", "", "Trust the CA in this PEM `file` for the Git host's HTTPS")
	flags.StringVar(&source, "git", "", "Repository, as `URL[#REF]` (default REF is its default branch)")
	flags.BoolP("detach", "d", false, "Exit without waiting for the first deploy")
	return cmd
}

// sendFollow sets up a Git deployment, and says if the stack has got the safe policy with it.
func sendFollow(ctx context.Context, dockerCLI command.Cli, stack string, r shoalapi.FollowRequest) error {
	choice := cmp.Or(r.SafePolicy, new(false)) // or each change of an option would advise a policy
	return policy.ReportGrant(ctx, dockerCLI, []string{string(cluster.OperatorOf(stack))}, choice, func() error {
		return daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathFollow.For(stack), r, nil)
	})
}

func addFollowFlags(flags *pflag.FlagSet, spec *cluster.FollowSpec) {
	flags.StringVar(&spec.Secret, "secret", "", "Secret with the key or token that reads the repository")
	flags.StringVar(&spec.HookSecret, "hook-secret", "", "Secret that authenticates the repository's webhook")
	flags.StringArrayVarP(&spec.Files, "file", "f", nil, "Compose file or its folder, from the repository's root")
	flags.StringArrayVar(&spec.EnvFiles, "env-file", nil, "Take variables from this file of the repository, not .env")
	flags.StringArrayVar(&spec.Profiles, "profile", nil, "Also include the services of this profile")
	flags.StringVar(&spec.HostKey, "host-key", "", "Fingerprint of the SSH server (default the first that is seen)")
	flags.BoolVar(&spec.ConfirmHostKey, "confirm-host-key", false, "Show an unknown SSH host key instead of trusting it")
	flags.BoolVar(&spec.RequireVariables, "require-variables", false, "Fail a commit that uses an unset variable")
	flags.StringVar((*string)(&spec.Report), "report", "", "Post commit statuses to this `API`: github, gitlab or gitea")
	flags.StringVar(&spec.ReportSecret, "report-secret", "", "Secret with the API token for commit statuses")
	flags.StringVar(&spec.ReportURL, "report-url", "", "Web address of the Git host, if it has another port or a path")
	flags.BoolVar(&spec.Build, "build", false, "Also build the services that have run a named image so far")
	addAllowFlag(flags, shoalapi.GitSafetyChecks...)
	flags.StringVar(&spec.Previews, "previews", "", "Give each branch that matches this `pattern` a preview")
	flags.BoolVar(&spec.WithData, "with-data", false, "Begin each preview with a scrubbed copy of the stack's volumes")
	flags.BoolVar(&spec.Unfenced, "unfenced", false, "Deploy as an admin, which makes everyone who can push root")
}

// showDeployKey prints the public key that the swarm has created for a stack, if it uses one.
func showDeployKey(ctx context.Context, dockerCLI command.Cli, stack string) {
	f, _ := fetchFollowing(ctx, dockerCLI, stack) // `stack following` shows the key too
	if f.DeployKey != "" {
		fmt.Fprintln(dockerCLI.Out(), "The repository needs this deploy key, with read-only access:")
		fmt.Fprintln(dockerCLI.Out(), daemon.Printable(f.DeployKey))
	}
}

func newSyncCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "sync [OPTIONS] STACK",
		Short: "Deploy the newest commit of a stack's Git repository",
		Long: `Deploy the newest commit of a stack's Git repository, even if Shoal has tried
that commit before. This undoes a rollback and any other manual change.

If a safety check has refused the commit, --allow lets this one commit pass.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			allow, err := readAllowFlag(cmd.Flags())
			if err != nil {
				return err
			}

			path := shoalapi.PathFollowSync.For(args[0])
			err = daemon.SendJSON(cmd.Context(), dockerCLI, http.MethodPost, path, shoalapi.FollowSync{Allow: allow}, nil)
			if err != nil || dockerCLI.InDryRun() {
				return err
			}
			return awaitFollow(cmd, dockerCLI, args[0], false)
		},
	})
	addAllowFlag(cmd.Flags())
	cmd.Flags().BoolP("detach", "d", false, "Exit without waiting for the deploy")
	return cmd
}

func newUnfollowCommand(dockerCLI command.Cli) *cobra.Command {
	return managerCommand(&cobra.Command{
		Use:   "unfollow [OPTIONS] STACK",
		Short: "Stop deploying from Git, and leave the stack running",
		Args:  cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := unfollow(cmd.Context(), dockerCLI, args[0]); err != nil {
				return err
			}

			fmt.Fprintln(dockerCLI.Out(), args[0])
			return nil
		},
	})
}

func unfollow(ctx context.Context, dockerCLI command.Cli, stack string) error {
	resp, err := daemon.Do(ctx, dockerCLI, http.MethodDelete, shoalapi.PathFollow.For(stack), "", nil)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// followWatch shows the leader's deploy of a stack as if it ran here.
type followWatch struct {
	cli          command.Cli
	showsHostKey bool // it has yet to
	latest       shoalapi.Following
	printed      shoalapi.FollowOutput // Skipped counts the bytes that have been shown of that run
	silentSince  time.Time
}

// awaitFollow waits for the result of the deploy that was just asked for, unless cmd has --detach.
func awaitFollow(cmd *cobra.Command, dockerCLI command.Cli, stack string, isNew bool) error {
	if isSet(cmd.Flags(), "detach") {
		return nil
	}

	ctx, closeConnections := daemon.KeepConnections(cmd.Context(), dockerCLI.Client())
	defer closeConnections()

	w := &followWatch{cli: dockerCLI, showsHostKey: isNew}
	if err := daemon.Poll(ctx, followPollInterval, func() (bool, error) { return w.look(ctx, stack) }); err != nil {
		if ctx.Err() != nil {
			fmt.Fprintln(dockerCLI.Err(), "Interrupted: the swarm goes on. See: shoal stack following", stack)
		}
		return err
	}

	if f := w.latest; isNew && f.Spec.HookSecret != "" {
		fmt.Fprintln(dockerCLI.Out(), "Webhook:", describeHook(f))
	}
	return w.verdict()
}

// look prints what is new, and reports whether there is a result.
func (w *followWatch) look(ctx context.Context, stack string) (done bool, err error) {
	f, err := fetchFollowing(ctx, w.cli, stack)
	if err != nil {
		w.silentSince = cmp.Or(w.silentSince, time.Now())
		isRefusal := errdefs.IsNotFound(err) || errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err)
		if isRefusal || time.Since(w.silentSince) >= daemon.MaxSilence {
			return false, err
		}
		return false, nil
	}

	w.latest, w.silentSince = f, time.Time{}
	if w.showsHostKey && f.Spec.HostKey == "" && f.Status.HostKey != "" {
		w.showsHostKey = false
		fmt.Fprintf(w.cli.Out(), "Pinned the host key %s\n", daemon.Printable(f.Status.HostKey))
	}

	w.printOutput(f.Output)
	state := f.Status.Tried.State
	return f.Stopped != "" || isOutOfReach(f) || state.Ended() || state == cluster.FollowInCanaryPhase, nil
}

// isOutOfReach reports whether the leader has failed to fetch a commit. A later look that fails ends no deploy.
func isOutOfReach(f shoalapi.Following) bool {
	return f.Status.Unreachable != "" && f.Status.Starts == 0
}

func (w *followWatch) printOutput(o shoalapi.FollowOutput) {
	if o.Run == "" {
		return
	}
	if o.Run != w.printed.Run {
		w.printed = shoalapi.FollowOutput{Run: o.Run}
	}

	printLines(w.cli.Out(), "", o.Text[min(max(w.printed.Skipped-o.Skipped, 0), len(o.Text)):])
	w.printed.Skipped = o.Skipped + len(o.Text)
}

func (w *followWatch) verdict() error {
	f := w.latest
	tried := f.Status.Tried
	switch {
	case f.Stopped != "":
		return errors.New(progress.Wrap("following has stopped: "+daemon.Printable(f.Stopped), "  "))
	case isOutOfReach(f):
		return fmt.Errorf("%s\nThe swarm keeps trying. To try again now: shoal stack sync %s\n"+
			"To stop: shoal stack unfollow %[2]s",
			progress.Wrap("cannot read the repository: "+daemon.Printable(f.Status.Unreachable), "  "), f.Stack)
	case tried.State != cluster.FollowFailed:
		return nil
	}

	if f.Output.Run == "" { // otherwise they have just been shown
		printLines(w.cli.Err(), "", tried.Details)
	}

	printLines(w.cli.Err(), "", tried.Error)
	return fmt.Errorf("commit %s has failed: %s", tried.Commit.ShortID(), adviseOnFailure(f))
}
