// Package deploy takes a stack from its files to the swarm, for the command line, the console and Git alike. It knows
// no flags: these callers differ only in their [Options]. Each step takes the result of the step before:
//
//  1. [Load] reads the files, in the stack's compatibility mode, and returns a [Project].
//  2. [Plan] adds what only the client can make: secrets from commands, built images, and copies of files. It then
//     submits the stack to a copy of the swarm, shows the plan, and returns it with the user's answers as [Planned].
//  3. [Submit] sends that in one request, and returns a [Submitted]. The swarm now goes on without the client.
//  4. [Submitted.Wait] shows what the swarm says of the revision, until it is live, has failed or is superseded.
//
// [RollBack], [Restore] and [EditVariables] return a [Submitted] too. The steps pass these results by value. Plan
// completes a project's specs, notes and pending images in place, so a project is planned once.
//
// The packages under load read the files, build makes the images, upload sends the ./ mounts, output prints the plan,
// and observe waits for the rollout.
package deploy

import (
	"context"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
)

// session is how one deploy reaches the swarm and the user. Nothing else may use cli meanwhile.
type session struct {
	cli             *dryrun.Cli
	out             *output.Printer
	findCredentials func(image string) (string, error) // see newCredentialsFinder
	started         time.Time
	isDryRun        bool // nothing may be built or sent
}

func newSession(cli *dryrun.Cli, opts Options) session {
	out := output.New(cli, opts.ShowsProgress, opts.IsQuiet)
	return session{
		cli:             cli,
		out:             out,
		findCredentials: newCredentialsFinder(cli, out, opts.Credentials),
		started:         time.Now(),
		isDryRun:        cli.InDryRun(),
	}
}

// Start takes the steps before the wait. After an error, the result is still good for [Submitted.Report].
func Start(ctx context.Context, cli *dryrun.Cli, opts Options) (Submitted, error) {
	_, submitted, err := loadAndSubmit(ctx, cli, opts)
	return submitted, err
}

func loadAndSubmit(ctx context.Context, cli *dryrun.Cli, opts Options) (Project, Submitted, error) {
	var planned Planned
	project, err := Load(ctx, cli, opts)
	if err == nil {
		planned, err = Plan(ctx, project)
	}
	if err != nil {
		project.dropPreview(ctx)
		return project, project.newSubmitted(), err
	}

	submitted, err := Submit(ctx, planned)
	return project, submitted, err
}
