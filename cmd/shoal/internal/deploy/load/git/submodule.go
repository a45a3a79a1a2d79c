package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/go-git/go-git/v5/plumbing"
	gitconfig "github.com/go-git/go-git/v5/plumbing/format/config"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/go-git/go-git/v5/storage/memory"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/textfile"
)

const (
	// maxSubmodules includes the nested ones.
	maxSubmodules = 100
	// searchDepth is how many commits of a submodule's branch are fetched from a server that sends none by its ID.
	searchDepth = 200
)

// writeSubmodule fills the folder name with the commit id of a submodule of r. What cannot be fetched becomes a gap.
func (c *checkout) writeSubmodule(ctx context.Context, r repository, name string, id plumbing.Hash) error {
	c.submodules++
	if c.submodules > maxSubmodules {
		return fmt.Errorf("the commit has more than %d submodules: follow a smaller repository", maxSubmodules)
	}

	sub, err := c.fetchSubmodule(ctx, r, name, id)
	if err != nil {
		c.gaps[name] = fmt.Errorf("the submodule %s is missing: %w", name, err)
		return nil
	}
	return c.writeTree(ctx, sub, name, sub.commit.TreeHash)
}

func (c *checkout) fetchSubmodule(ctx context.Context, r repository, name string, id plumbing.Hash) (repository, error) {
	remote, err := c.client.locateSubmodule(r, strings.TrimPrefix(name[len(r.top):], "/"))
	if err != nil {
		return repository{}, err
	}
	if c.withholdsSecret {
		remote.Secret = ""
	}

	sub := repository{remote: remote, top: name}
	err = c.client.fetchPinned(ctx, &sub, id)
	switch {
	case err == nil:
		return sub, nil
	case c.withholdsSecret:
		return sub, fmt.Errorf("a secret that is not the stack's own opens no other repository: "+
			"run 'shoal stack follow' again with --allow %s. Without it: %w", shoalapi.AllowSubmodules, err)
	}
	return sub, errdefs.ErrUnavailable.WithMessage(err.Error()) // it may be pushed a moment after its parent
}

// locateSubmodule returns the remote that r's .gitmodules has for a folder.
func (c *Client) locateSubmodule(r repository, folder string) (remote shoalapi.GitRemote, _ error) {
	var settings gitconfig.Config
	if file, err := r.commit.File(".gitmodules"); err == nil {
		text, err := file.Contents()
		if err == nil {
			err = gitconfig.NewDecoder(strings.NewReader(textfile.Decode([]byte(text)))).Decode(&settings)
		}
		if err != nil {
			return remote, fmt.Errorf(".gitmodules: %w", err)
		}
	}

	for _, s := range settings.Section("submodule").Subsections {
		if path.Clean(s.Option("path")) != folder {
			continue
		}
		if s.Option("update") == "none" {
			return remote, errors.New(`.gitmodules has "update = none" for it`)
		}

		remote = r.remote
		if branch := s.Option("branch"); branch != "." {
			remote.Ref = branch
		}

		var err error
		remote.URL, err = c.resolveSibling(r.remote.URL, s.Option("url"))
		return remote, err
	}
	return remote, errors.New(".gitmodules has no URL for it")
}

// resolveSibling returns the URL of another repository on parent's server. It has parent's protocol and port, however
// it is written, since the secret and the pinned key are for those alone.
func (c *Client) resolveSibling(parent, written string) (string, error) {
	base, err := c.parseURL(parent)
	if err != nil {
		return "", err
	}

	errElsewhere := fmt.Errorf("it is not on %s: mirror it there, commit its files, or deploy from CI", base.Host)
	where := path.Join(base.Path, written)
	if !strings.HasPrefix(written, "../") && !strings.HasPrefix(written, "./") {
		u, err := c.parseURL(WithoutUser(written))
		if err != nil || u.Host != base.Host || u.IsSSH == base.IsSSH && u.Port != base.Port {
			return "", errElsewhere
		}
		where = u.Path
	}

	sibling := strings.TrimSuffix(parent, base.Path) + where // USER@HOST:PATH
	if u, err := url.Parse(parent); err == nil && u.Host != "" {
		u.Path = path.Join("/", where)
		sibling = u.String()
	}

	if u, err := c.parseURL(sibling); err != nil || u.Server() != base.Server() {
		return "", errElsewhere
	}
	return sibling, nil
}

// WithoutUser drops the name that Azure DevOps and Bitbucket put into the HTTPS URLs that they show. One with a
// password stays, for [cluster.ParseGitURL] to refuse.
func WithoutUser(address string) string {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "https" || u.User == nil {
		return address
	}
	if _, hasPassword := u.User.Password(); !hasPassword {
		u.User = nil
	}
	return u.String()
}

// fetchPinned fetches a commit that no ref need point to.
func (c *Client) fetchPinned(ctx context.Context, r *repository, id plumbing.Hash) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	s, err := c.open(ctx, r.remote, nil)
	if err != nil {
		return err
	}

	r.objects, err = s.fetchPack(id.String(), 1)
	if err != nil { // plain Git refuses that over SSH
		r.objects, err = c.fetchRecent(ctx, r.remote)
	}
	if err != nil {
		return err
	}

	r.commit, err = object.GetCommit(r.objects, id)
	if err != nil {
		return fmt.Errorf("the server does not send commit %s, and it is not among the last %d of %s: push it",
			cluster.Commit{ID: id.String()}.ShortID(), searchDepth, cmp.Or(r.remote.Ref, "the default branch"))
	}
	return nil
}

func (c *Client) fetchRecent(ctx context.Context, remote shoalapi.GitRemote) (*memory.Storage, error) {
	s, err := c.open(ctx, remote, []string{remote.Ref})
	if err != nil {
		return nil, err
	}

	tip, _, err := s.refs.resolve(remote.Ref)
	if err != nil {
		return nil, err
	}
	return s.fetchPack(tip, searchDepth)
}
