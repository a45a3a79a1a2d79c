package deploy

import (
	"context"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/files"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// NewOrigin returns the origin of a project whose first Compose file is in a folder of the repository at gitURL.
func NewOrigin(gitURL, folder string) cluster.ProjectOrigin {
	return originOf([]string{gitURL}, folder)
}

func originOf(gitURLs []string, folder string) (o cluster.ProjectOrigin) {
	for _, gitURL := range gitURLs {
		if remote := normalizeRemote(gitURL); remote != "" && !slices.Contains(o.Remotes, remote) {
			o.Remotes = append(o.Remotes, remote)
		}
	}

	if len(o.Remotes) > 0 {
		o.Path = path.Join("/", folder)[1:]
	}
	return o
}

// normalizeRemote returns a Git URL as HOST/PATH, without credentials. It returns "" for a path on this machine, which
// says nothing about a colleague's clone.
func normalizeRemote(gitURL string) string {
	if !strings.Contains(gitURL, "://") {
		host, repository, isRemote := strings.Cut(gitURL, ":")
		isDrive := len(host) == 1
		if !isRemote || isDrive || strings.Contains(host, "/") {
			return ""
		}
		gitURL = "ssh://" + host + "/" + repository
	}

	u, err := url.Parse(gitURL)
	if err != nil || u.Hostname() == "" || strings.Contains(u.Path, "@") { // that may be the end of a password
		return ""
	}
	return strings.ToLower(u.Hostname()) + strings.TrimSuffix(path.Join("/", u.Path), ".git")
}

// hasOwnFolder reports whether the Compose files are in a folder of the user's.
func (d *Deployment) hasOwnFolder() bool {
	paths := d.opts.Compose.Files
	return !d.opts.HasNoFolder && d.opts.Commit == nil && len(paths) > 0 && !slices.Contains(paths, "-")
}

// startFindingOrigin asks Git for the project's remotes, while the deploy goes on to ask the swarm.
func (d *Deployment) startFindingOrigin(ctx context.Context) error {
	if !d.hasOwnFolder() || len(d.opts.Origin.Remotes) > 0 {
		return nil
	}

	first := d.opts.Compose.Files[0]
	d.awaitOrigin = sync.OnceValue(func() cluster.ProjectOrigin { return originOf(files.FindRemotes(ctx, first)) })
	go d.awaitOrigin() // Git ends with ctx
	return nil
}

// CheckOrigin returns an error if a stack was deployed from another project than that of a Compose file. Two projects
// that both have their files in a folder "docker" get the same name.
func CheckOrigin(ctx context.Context, cli command.Cli, name, file string) error {
	here := originOf(files.FindRemotes(ctx, file))
	if len(here.Remotes) == 0 {
		return nil
	}

	state, err := deployed.Brief(ctx, cli, name)
	if err != nil {
		return err
	}

	var stack cluster.Stack
	for _, r := range state.Revisions {
		stack.Outcomes = append(stack.Outcomes, r.Outcome)
	}
	if inputs := stack.InputsInForce(); inputs != nil && inputs.Origin.IsOtherThan(here) {
		return fmt.Errorf("stack %s was deployed from %s, and this is %s: if you mean that stack, add -p %[1]s",
			name, inputs.Origin.Describe(), here.Describe())
	}
	return nil
}

// describeInputs returns what the swarm compares with the last deploy.
func (d *Deployment) describeInputs() *cluster.Inputs {
	inputs := d.stack.Inputs()
	inputs.Origin, inputs.IgnoredFiles = d.opts.Origin, d.ignoredInCopies.Names
	inputs.UsesDefaultFiles = d.opts.Compose.UsesDefaultFiles()
	if d.opts.HasNoFolder { // a change of variables or an edit in the console keeps the last deploy's choice
		inputs.UsesDefaultFiles = d.state.Source.UsesDefaultFiles
	}
	if d.awaitOrigin != nil {
		inputs.Origin = d.awaitOrigin()
	}
	return &inputs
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
