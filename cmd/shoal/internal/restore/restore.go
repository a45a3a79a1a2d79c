// Package restore is what `swarm restore --place` and `up --restore` share: it has the first machine plan the way back
// from a backup place, asks, begins, and then only watches. The swarm goes on if the command is interrupted.
package restore

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/cloudinfo"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

const (
	defaultTimeout = 10 * time.Minute
	statusTimeout  = 30 * time.Second

	startOver = "To start over, run on each new machine: shoal swarm leave --force"
)

// Run is one restore from a backup place.
type Run struct {
	// Request gets the first machine's addresses from the caller.
	Request shoalapi.RestoreRequest

	flags                     *pflag.FlagSet
	placeFlag                 string
	passwordFile, keyFile, at string
	timeout                   time.Duration

	beganAt time.Time // zero if an earlier command has begun the restore
}

// AddFlags adds the options of a restore, and the named one for the place's address.
func (r *Run) AddFlags(to *pflag.FlagSet, placeFlag string) {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.StringVar(&r.Request.Plan.Address, placeFlag, "",
		"Restore a lost swarm from the backup repository at this `address`")
	f.StringVar(&r.passwordFile, "password-file", "", "The `file` with the backup repository's password")
	f.StringVar(&r.keyFile, "key-file", "", "The `file` with the backup repository's S3, SSH or REST key")
	f.StringVar(&r.at, "at", "",
		"Restore the last backups up to the end of this local `time`: 2026-12-17, or '2026-12-17 14:30[:00]'")
	f.StringVar(&r.Request.Swarm, "swarm", "", "The swarm's `ID`, if the repository has backups of several swarms")
	f.BoolVar(&r.Request.Plan.Drill, "drill", false,
		"Test the restore while production is live; the restored swarm is cut off from the outside")
	f.BoolVar(&r.Request.WithoutImages, "without-images", false,
		"Skip the images, for example if their backup is damaged")
	f.Var(timespec.NewFlag(&r.timeout, defaultTimeout), "timeout",
		"Maximum time to wait for the restored services to start")

	r.flags, r.placeFlag = f, placeFlag
	to.AddFlagSet(f)
}

// IsWanted reports whether the user has named a place.
func (r *Run) IsWanted() bool { return r.Request.Plan.Address != "" }

// IsDrill reports whether the old swarm lives on.
func (r *Run) IsDrill() bool { return r.Request.Plan.Drill }

// ReadOptions checks the flags, and reads the files that they name.
func (r *Run) ReadOptions(cli command.Cli) (err error) {
	r.flags.VisitAll(func(f *pflag.Flag) {
		switch {
		case f.Changed && f.Value.String() == "": // a script's unset variable
			err = fmt.Errorf("--%s is empty", f.Name)
		case f.Changed && !r.IsWanted() && err == nil:
			err = fmt.Errorf("--%s needs --%s ADDRESS", f.Name, r.placeFlag)
		}
	})
	if err != nil {
		return err
	}

	r.Request.Plan.At, err = volume.ParseEnd(r.at, time.Local)
	if err != nil {
		return err
	}
	volume.WarnIfAhead(cli.Err(), r.Request.Plan.At)

	r.Request.Password, err = volume.ReadSecretFile(cli.In(), r.passwordFile)
	if err != nil {
		return fmt.Errorf("--password-file: %w", err)
	}

	r.Request.Key, err = volume.ReadKeyFile(cli.In(), r.keyFile)
	if err != nil {
		return fmt.Errorf("--key-file: %w", err)
	}
	return nil
}

// FetchStatus describes a machine and, if it is a manager, its swarm's restore.
func FetchStatus(ctx context.Context, cli command.Cli) (s shoalapi.RestoreStatus, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()

	_, err = daemon.GetJSON(ctx, cli, shoalapi.PathRestoreStatus, &s)
	return s, err
}

// CheckCloudStack returns an error for a machine of an Auto Scaling group that is in a swarm. The usual advice, to
// leave the swarm, would not help there.
func CheckCloudStack(ctx context.Context, cli command.Cli) error {
	info := daemon.ReadInfo(ctx, cli.Client())
	if cloudinfo.FromRows(info.SystemStatus).Role == "" || info.Swarm.LocalNodeState != swarm.LocalNodeStateActive {
		return nil
	}

	return errors.New("this AWS machine is already in a swarm, and would rejoin it after leaving.\n" +
		"Create a new CloudFormation stack with Restore=true, and restore there")
}

// CheckContinues returns an error unless the command asks for the restore that a swarm has begun.
func (r *Run) CheckContinues(begun *cluster.Restore) error {
	switch asked := r.Request.Plan; {
	case begun == nil:
		return errors.New("it is in a swarm, and a restore needs machines in none.\n" +
			"To free it, run there: shoal swarm leave --force")
	case begun.Drill && !asked.Drill:
		return errors.New("its swarm is a drill, and stays one: add --drill to see its result.\n" + startOver)
	case !begun.Drill && asked.Drill:
		return errors.New("its swarm is no drill: rehearse on a spare machine")
	case strings.TrimRight(begun.Address, "/") != strings.TrimRight(asked.Address, "/"),
		!asked.At.IsZero() && !begun.At.Equal(asked.At):
		return fmt.Errorf("its swarm comes from the backup of %s in %s.\n%s",
			daemon.FormatTime(begun.Records.At), begun.Address, startOver)
	}
	return nil
}

// Plan has the first of the machines, which cli reaches, read the place. It returns the plan as a text.
func (r *Run) Plan(ctx context.Context, cli command.Cli, machines []cluster.RestoreMachine) (string, error) {
	r.Request.Plan.Machines = machines
	err := daemon.SendJSON(ctx, cli, http.MethodPost, shoalapi.PathRestorePlan, r.Request, &r.Request.Plan)
	if err != nil {
		return "", daemon.WithoutPreamble(err)
	}
	return describePlan(r.Request.Plan, time.Now()), nil
}

// Question returns what the user has to confirm after the plan.
func (r *Run) Question() string {
	if r.IsDrill() {
		return "The drill puts the swarm's secrets and data on these machines. Go on?"
	}
	return "No old manager answers, but a locked or cut-off one would not.\n" +
		"Make sure that all old machines are off. Restore?"
}

// Begin makes the machine that has planned the swarm's first manager.
func (r *Run) Begin(ctx context.Context, cli command.Cli) error {
	fmt.Fprintln(cli.Out(), "Fetching the cluster state and images.")
	r.beganAt = time.Now()

	var warnings []string
	if err := daemon.SendJSON(ctx, cli, http.MethodPost, shoalapi.PathRestoreBegin, r.Request, &warnings); err != nil {
		return daemon.WithoutPreamble(err)
	}

	for _, w := range warnings {
		fmt.Fprintln(cli.Err(), progress.Wrap("WARNING: "+w, "    "))
	}
	return nil
}
