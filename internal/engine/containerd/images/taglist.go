package images

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine/ledger"
)

// maxTags limits a pull of all tags, in case a registry pages forever.
const maxTags = 10000

// listTags returns all tags of a repository, from the first mirror that has it or else from the registry.
func (r *registries) listTags(ctx context.Context, name reference.Named, auth *registry.AuthConfig) ([]string, error) {
	hosts, err := r.pullHosts(reference.Domain(name), auth)
	if err != nil {
		return nil, err
	}

	for _, h := range hosts {
		var all []string
		all, err = r.listHostTags(ctx, h, name)
		if err == nil || ctx.Err() != nil {
			return all, err
		}
	}

	return nil, err // from the last host, the registry itself
}

func (r *registries) listHostTags(ctx context.Context, h docker.RegistryHost, name reference.Named) ([]string, error) {
	repo := reference.Path(name)
	ctx = docker.WithScope(ctx, "repository:"+repo+":pull")

	var all []string
	for path := "/" + repo + "/tags/list?n=1000"; path != ""; {
		resp, err := r.get(ctx, h, path)
		if err != nil {
			return nil, err
		}

		var page struct{ Tags []string }
		path = ""
		if resp.StatusCode == http.StatusOK {
			err = json.NewDecoder(io.LimitReader(resp.Body, maxManifestSize)).Decode(&page)
			if err == nil && len(page.Tags) > 0 {
				path = nextPage(resp, h.Path)
			}
		} else {
			err = statusError(resp)
			if resp.StatusCode == http.StatusNotFound {
				err = errdefs.ErrNotFound.WithMessage("no such repository")
			}
		}

		_ = resp.Body.Close()
		if err != nil {
			return nil, err
		}

		all = append(all, page.Tags...)
		if len(all) > maxTags {
			return nil, ledger.Errorf(errdefs.ErrResourceExhausted,
				"the repository %s has more than %d tags", name.Name(), maxTags)
		}
	}

	return all, nil
}

// nextPage returns the path of the next page from the Link header, or "". It ignores links to other hosts.
func nextPage(resp *http.Response, prefix string) string {
	link, _, ok := strings.Cut(strings.TrimPrefix(resp.Header.Get("Link"), "<"), ">")
	if !ok {
		return ""
	}

	u, err := resp.Request.URL.Parse(link)
	if err != nil || u.Host != resp.Request.URL.Host {
		return ""
	}

	rest, ok := strings.CutPrefix(u.RequestURI(), prefix)
	if !ok {
		return ""
	}

	return rest
}
