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

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
	"shoal.dev/shoal/internal/cluster"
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
func (o Options) hasOwnFolder() bool {
	paths := o.Compose.Files
	return !o.HasNoFolder && o.Commit == nil && len(paths) > 0 && !slices.Contains(paths, "-")
}

// provenance holds where a project's files come from, and which of the last deploy's files this clone lacks.
type provenance struct {
	awaitOrigin     func() cluster.ProjectOrigin
	ignoredFiles    []string // see findIgnoredFiles
	ignoredInCopies upload.Ignored
}

// startFindingOrigin asks Git for the project's remotes, while the deploy goes on to ask the swarm.
func startFindingOrigin(ctx context.Context, opts Options) (await func() cluster.ProjectOrigin) {
	if !opts.hasOwnFolder() || len(opts.Origin.Remotes) > 0 {
		return func() cluster.ProjectOrigin { return opts.Origin }
	}

	first := opts.Compose.Files[0]
	await = sync.OnceValue(func() cluster.ProjectOrigin { return originOf(upload.FindRemotes(ctx, first)) })
	go await() // Git ends with ctx
	return await
}

// CheckOrigin returns an error if a stack was deployed from another project than that of a Compose file. Two projects
// that both have their files in a folder "docker" get the same name.
func CheckOrigin(ctx context.Context, cli command.Cli, name, file string) error {
	here := originOf(upload.FindRemotes(ctx, file))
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
func (p Project) describeInputs() *cluster.Inputs {
	inputs := p.stack.Inputs()
	inputs.Origin, inputs.IgnoredFiles = p.provenance.awaitOrigin(), p.provenance.ignoredInCopies.Names
	inputs.UsesDefaultFiles = p.opts.Compose.UsesDefaultFiles()
	if p.opts.HasNoFolder { // a change of variables or an edit in the console keeps the last deploy's choice
		inputs.UsesDefaultFiles = p.before.State.Source.UsesDefaultFiles
	}
	return &inputs
}
