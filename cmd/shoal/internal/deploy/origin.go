package deploy

import (
	"context"
	"net/url"
	"path"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/files"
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

// describeInputs returns what the swarm compares with the last deploy.
func (d *Deployment) describeInputs(ctx context.Context) *cluster.Inputs {
	isOwnFolder := !d.opts.HasNoFolder && d.opts.Commit == nil && !slices.Contains(d.opts.Compose.Files, "-")
	if isOwnFolder && len(d.opts.Origin.Remotes) == 0 && len(d.opts.Compose.Files) > 0 {
		d.opts.Origin = originOf(files.FindRemotes(ctx, d.opts.Compose.Files[0]))
	}

	inputs := d.stack.Inputs()
	inputs.Origin = d.opts.Origin
	return &inputs
}
