package observe

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Inspect returns a stack's state and history.
func Inspect(ctx context.Context, cli command.Cli, name string) (stack shoalapi.Stack, err error) {
	_, err = daemon.GetJSON(ctx, cli, shoalapi.PathStack.For(name), &stack)
	informAdvice(ctx, name, stack)
	return stack, err
}

// ReadStack returns what is deployed of a stack. It reads the revisions before the services, so that a deploy which
// comes between shows as a conflict. After an error the result has only what was read until then.
func ReadStack(ctx context.Context, cli command.Cli, name string) (s deployed.Stack, err error) {
	s.Name = name
	s.State, err = deployed.Brief(ctx, cli, name)
	if err != nil && !errors.Is(err, deployed.ErrNoLeader) { // a write waits for an election
		return s, err
	}

	informAdvice(ctx, name, s.State)

	// Responses that were read ahead arrive in any order, so they may contradict each other during a rollout.
	if deployed.Latest(s.State).State != cluster.RevisionLive {
		daemon.DropReadAhead(ctx)
	}

	s.Services, err = deployed.Services(ctx, cli.Client(), name)
	return s, err
}

// ReadPart is [ReadStack] without the specs of other services than those with the given names in the files. They are
// most of what a large stack takes to download.
func ReadPart(ctx context.Context, cli command.Cli, name string, services []string) (s deployed.Stack, err error) {
	s.Name, s.Services = name, map[string]swarm.Service{}
	s.State, err = deployed.Brief(ctx, cli, name)
	if err != nil {
		return s, err
	}

	informAdvice(ctx, name, s.State)

	var wanted []string
	for _, state := range s.State.Services {
		if state.ID == "" { // a rollout has yet to create it
			continue
		}

		s.Services[state.Name] = swarm.Service{ID: state.ID, Spec: swarm.ServiceSpec{Name: state.Name}}

		// Any one tells the compatibility mode, even if those that are named are not deployed.
		if len(wanted) == 0 || slices.Contains(services, strings.TrimPrefix(state.Name, name+"_")) {
			wanted = append(wanted, state.Name)
		}
	}
	return s.Complete(ctx, cli.Client(), wanted)
}

// informAdvice lets the commands that this client advises fit the stack: its protection, and what it was deployed from.
// It also marks the text in the stack's state that is no advice.
func informAdvice(ctx context.Context, name string, stack shoalapi.Stack) {
	invocation := advice.From(ctx)
	invocation.SetDeployed(name, stack.IsProtected, func(isNamed bool) advice.Project {
		return findDeployedProject(name, stack.Source, isNamed)
	})

	for _, s := range stack.Services {
		for _, f := range s.Findings {
			invocation.KeepOutput(f.Message)
		}
	}
	if n := len(stack.Revisions); n > 0 {
		invocation.KeepOutput(stack.Revisions[n-1].Reason)
	}
	for _, r := range stack.Revisions {
		if r.Commit != nil {
			invocation.Keep(r.Commit.Subject)
		}
	}
}

// findDeployedProject returns what a deploy in this folder must be told, so that it repeats the stack's last one.
// isNamed means that the user has paired the folder with the stack, as -p does.
func findDeployedProject(name string, last shoalapi.StackSource, isNamed bool) (p advice.Project) {
	// The advised command may run with these variables or without them, so its flags must override them.
	env := compose.Environment()
	shellHasFiles, shellHasName := env["COMPOSE_FILE"] != "", env["COMPOSE_PROJECT_NAME"] != ""
	delete(env, "COMPOSE_FILE")
	delete(env, "COMPOSE_PROJECT_NAME")

	found := compose.Options{Env: env, Stdin: strings.NewReader("")}
	_, _ = compose.FindProject(&found, "") // the folder may have only files with other names

	wanted := found
	hasAll := wanted.UseDeployed(last)
	implied, err := compose.FindProject(&wanted, "")
	if err != nil || implied != name || shellHasName {
		p.Name = name
	}
	p.Profiles = wanted.Profiles

	isDefault := slices.Equal(wanted.Files, found.Files)
	if len(wanted.Files) > 0 && len(last.Files) > 0 {
		mayBeAnothers := isDefault && implied != name && !isNamed
		if !hasAll || mayBeAnothers || wanted.HasNamesake(name, last.Files[0]) {
			return advice.Project{Name: name, Profiles: last.Profiles, HasUnknownFiles: true}
		}
	}

	if !isDefault || shellHasFiles {
		p.Files = wanted.Files
	}
	if !slices.Equal(wanted.EnvFiles, found.EnvFiles) {
		p.EnvFiles = wanted.EnvFiles
	}
	return p
}
