package images

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"shoal.dev/shoal/internal/engine"
)

// Pulling all tags follows pagination, and gives up on a registry that pages forever.
func TestPullAllTags(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	var pages []string
	ref, _ := fx.hostileRegistry(t, func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
		if !strings.HasSuffix(r.URL.Path, "/tags/list") {
			return false
		}

		last := r.URL.Query().Get("last")
		pages = append(pages, last)
		next := map[string]string{"": "1", "1": "b", "b": "c"}[last]
		if next != "c" {
			w.Header().Set("Link", fmt.Sprintf(`</?first>; rel="prev", <http://backend.invalid/v2/sea/tags/list?last=%s&n=1>; rel="next"`, next))
		}

		_, _ = fmt.Fprintf(w, `{"name":"sea","tags":[%q]}`, next)
		return true
	})

	host, _, _ := strings.Cut(ref, "/")
	for tag, mark := range map[string]string{"1": "one", "b": "two", "c": "two"} {
		img, err := testImage("all " + mark)
		if err != nil {
			t.Fatal(err)
		}

		n, err := name.ParseReference(host+"/sea:"+tag, name.Insecure)
		if err != nil {
			t.Fatal(err)
		}

		if err := remote.Write(n, img); err != nil {
			t.Fatal(err)
		}
	}

	if err := fx.service.Pull(t.Context(), host+"/sea", engine.PullOptions{AllTags: true}, nil); err != nil {
		t.Fatal(err)
	}

	if !slices.Equal(pages, []string{"", "1", "b"}) {
		t.Errorf("pages after %q", pages)
	}

	list, err := fx.service.Images(t.Context(), engine.ImageListOptions{
		Filters: map[string][]string{"reference": {host + "/sea"}},
	})
	if err != nil {
		t.Fatal(err)
	}

	var tags []string
	for _, i := range list {
		tags = append(tags, i.RepoTags...)
	}

	slices.Sort(tags)
	want := []string{host + "/sea:1", host + "/sea:b", host + "/sea:c"}
	if !slices.Equal(tags, want) || len(list) != 2 {
		t.Errorf("%d images with %q, want %q", len(list), tags, want)
	}

	for _, tag := range tags {
		if _, err := fx.service.RemoveImage(t.Context(), tag, false); err != nil {
			t.Error(err)
		}
	}

	if err := fx.service.Pull(t.Context(), fx.registry+"/no/such", engine.PullOptions{AllTags: true}, nil); !errdefs.IsNotFound(err) {
		t.Errorf("pull of all tags of a missing repository: %v; want NotFound", err)
	}

	endless := 0
	ref, _ = fx.hostileRegistry(t, func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
		if !strings.HasSuffix(r.URL.Path, "/tags/list") {
			return false
		}

		endless++
		w.Header().Set("Link", fmt.Sprintf(`</v2/sea/monster/tags/list?last=%d>; rel="next"`, endless))
		_, _ = fmt.Fprintf(w, `{"tags":["1"%s]}`, strings.Repeat(`,"1"`, 999))
		return true
	})
	err = fx.service.Pull(t.Context(), ref, engine.PullOptions{AllTags: true}, nil)
	if err == nil || !strings.Contains(err.Error(), "has more than 10000 tags") || endless > 11 {
		t.Errorf("after %d pages: %v", endless, err)
	}
}

func TestPullAllTagsNamesWhatFailed(t *testing.T) {
	fx := sharedFixture(t)
	ref, _ := fx.hostileRegistry(t, func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
		if r.URL.Query().Has("last") || !strings.HasSuffix(r.URL.Path, "/sea/monster/tags/list") {
			http.NotFound(w, r)
			return true
		}

		w.Header().Set("Link", `<http://backend.invalid/v2/sea/monster/tags/list?last=1>; rel="next"`)
		_, _ = fmt.Fprint(w, `{"tags":["1"]}`)
		return true
	})

	repo := strings.TrimSuffix(ref, ":1")
	for repo, want := range map[string]string{
		repo:           "cannot pull " + repo + ": page 2 of the tag list: ",
		repo + "/none": "repository " + repo + "/none not found",
	} {
		err := fx.service.Pull(t.Context(), repo, engine.PullOptions{AllTags: true}, nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

func TestTagListFollowsLinksOnItsOwnHost(t *testing.T) {
	const list = "/v2/sea/monster/tags/list"
	fx := sharedFixture(t)
	for link, secondPage := range map[string]string{
		"/v2/_pages/2":                          "/v2/_pages/2?",
		"/pages/a%2Fb?cursor=x":                 "/pages/a%2Fb?cursor=x",
		"more?cursor=x":                         "/v2/sea/monster/tags/more?cursor=x",
		"?last=1":                               list + "?last=1",
		"http://backend.invalid/pages?cursor=x": "/pages?cursor=x",
		"/v2/inner/name/tags/list?last=1":       list + "?last=1", // behind a proxy that rewrites paths
	} {
		ref, _ := fx.hostileRegistry(t, func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
			switch r.URL.EscapedPath() + "?" + r.URL.RawQuery {
			case list + "?n=1000":
				w.Header().Set("Link", "<"+link+`>; rel="next"`)
				_, _ = fmt.Fprint(w, `{"tags":["1"]}`)
			case secondPage:
				_, _ = fmt.Fprint(w, `{"tags":["2"]}`)
			default:
				http.NotFound(w, r)
			}

			return true
		})

		repo, err := reference.ParseNormalizedNamed(ref)
		if err != nil {
			t.Fatal(err)
		}

		tags, err := fx.service.registries.listTags(t.Context(), repo, nil)
		if err != nil || !slices.Equal(tags, []string{"1", "2"}) {
			t.Errorf("link %s: %q, %v", link, tags, err)
		}
	}
}
