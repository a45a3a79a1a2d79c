package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine/ledger"
)

// These limit a pull of all tags, in case a registry pages forever.
const (
	maxTags     = 10000
	maxTagPages = 1000
)

var errNoRepository = errors.New("no such repository")

// listTags returns all tags of a repository, from the first mirror that has it or else from the registry.
func (r *registries) listTags(ctx context.Context, name reference.Named, auth *registry.AuthConfig) ([]string, error) {
	hosts, err := r.pullHosts(reference.Domain(name), auth)
	if err != nil {
		return nil, err
	}

	err = fmt.Errorf("no host in the hosts.toml of %s has the capability resolve", reference.Domain(name))
	for _, h := range hosts {
		if !h.Capabilities.Has(docker.HostCapabilityResolve) {
			continue
		}

		var all []string
		all, err = r.listHostTags(ctx, h, name)
		if err == nil || ctx.Err() != nil {
			return all, err
		}
	}

	return nil, err // from the last host, the registry itself
}

func (r *registries) listHostTags(ctx context.Context, h docker.RegistryHost, name reference.Named) ([]string, error) {
	ctx = docker.WithScope(ctx, "repository:"+reference.Path(name)+":pull")

	var all []string
	seen := map[string]bool{}
	for link := (&url.URL{RawQuery: "n=1000"}); link != nil; {
		if seen[link.String()] || len(seen) == maxTagPages {
			return nil, fmt.Errorf("the tag list of %s does not end", name.Name())
		}

		seen[link.String()] = true
		resp, err := r.getTagPage(ctx, h, name, link)
		if err != nil {
			return nil, err
		}

		var page struct{ Tags []string }
		if resp.StatusCode == http.StatusOK {
			err = json.NewDecoder(io.LimitReader(resp.Body, maxManifestSize)).Decode(&page)
			if err == nil {
				link, err = nextPageLink(resp)
			}
		} else {
			err = remoteerrors.NewUnexpectedStatusErr(resp)
			if len(seen) > 1 {
				err = fmt.Errorf("page %d of the tag list: %w", len(seen), err)
			} else if resp.StatusCode == http.StatusNotFound {
				err = errNoRepository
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

// getTagPage requests the page at link's path and query, always from h: a registry behind a proxy may give its
// internal name, and other hosts must not get the credentials. A proxy may also rewrite paths, so the tag list's own
// path is used if link's is empty or fails.
func (r *registries) getTagPage(
	ctx context.Context,
	h docker.RegistryHost,
	name reference.Named,
	link *url.URL,
) (*http.Response, error) {
	query := link.RawQuery
	if domain := reference.Domain(name); !isSameHost(domain, h.Host) && !link.Query().Has("ns") {
		query = strings.TrimPrefix(query+"&ns="+url.QueryEscape(domain), "&") // a mirror may serve several registries
	}

	listPath := "/" + reference.Path(name) + "/tags/list"
	isListPath := strings.HasSuffix(h.Path+listPath, strings.TrimPrefix(link.Path, "/v2"))
	if !isListPath && strings.HasPrefix(link.Path, "/") {
		root := h
		root.Path = ""
		resp, err := r.get(ctx, root, link.EscapedPath()+"?"+query)
		if err != nil || resp.StatusCode == http.StatusOK || link.RawQuery == "" {
			return resp, err
		}

		_ = resp.Body.Close()
	}

	return r.get(ctx, h, listPath+"?"+query)
}

// linkPattern matches the URL and the parameters of one entry in a Link header.
var linkPattern = regexp.MustCompile(`<([^>]*)>([^<]*)`)

// nextPageLink returns the absolute URL of the next page, or nil on the last page.
func nextPageLink(resp *http.Response) (*url.URL, error) {
	header := strings.Join(resp.Header.Values("Link"), ",")
	links := linkPattern.FindAllStringSubmatch(header, -1)
	if header != "" && links == nil {
		return nil, fmt.Errorf("the registry sent an invalid link to more tags: %q", header)
	}

	for _, link := range links {
		if params := strings.ToLower(link[2]); !strings.Contains(params, "rel=") || strings.Contains(params, "next") {
			return resp.Request.URL.Parse(link[1])
		}
	}

	return nil, nil
}
