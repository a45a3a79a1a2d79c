package cluster

import (
	"net/url"
	"strings"
	"testing"
)

func TestStatusURL(t *testing.T) {
	for _, c := range []struct {
		kind                   GitHostKind
		repository, site, want string
	}{
		{GitHub, "git@github.com:acme/shop.git", "", "https://api.github.com/repos/acme/shop/statuses/"},
		{GitHub, "ssh://git@ssh.github.com:443/a/.github", "", "https://api.github.com/repos/a/.github/statuses/"},
		{GitHub, "https://git.test:8443/a/b/", "", "https://git.test:8443/api/v3/repos/a/b/statuses/"},
		{GitLab, "ssh://git.test:2222/a/b/c.git", "", "https://git.test/api/v4/projects/a%2Fb%2Fc/statuses/"},
		{Gitea, "https://git.test/x/a/b", "https://git.test/x/", "https://git.test/x/api/v1/repos/a/b/statuses/"},
		{Gitea, "git@git.test:x/b", "https://git.test:3000/x", "https://git.test:3000/x/api/v1/repos/x/b/statuses/"},
		{Gitea, "https://git.test/x/a/b", "", "--report needs a repository named OWNER/NAME"},
		{Gitea, "https://git.test/../b", "", "--report needs a repository named OWNER/NAME"},
		{Gitea, "https://git.test/a/b", "https://other.test", "invalid --report-url"},
		{Gitea, "https://git.test/a/b", "http://git.test", "invalid --report-url"},
		{"svn", "https://git.test/a/b", "", `invalid --report "svn"`},
		{"", "https://git.test/a/b", "", "--report-secret and --report-url need --report"},
	} {
		spec := FollowSpec{URL: c.repository, Report: c.kind, ReportURL: c.site}
		spec.Secret, spec.ReportSecret = "key", "token"
		got, _ := spec.StatusURL()
		if err := spec.Normalize("shop"); err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func FuzzStatusURLStaysOnTheHost(f *testing.F) {
	f.Add("a/b", "https://git.test:3000/x")
	f.Add("a/b", "https://git.test@other.test")
	f.Fuzz(func(t *testing.T, path, site string) {
		spec := FollowSpec{URL: "https://git.test/" + path, Report: GitLab, ReportURL: site}
		address, err := spec.StatusURL()
		if err != nil {
			return
		}

		u, err := url.Parse(address)
		if err != nil || u.Scheme != "https" || !strings.EqualFold(u.Hostname(), "git.test") {
			t.Errorf("got %q and %v, want a URL of https://git.test", address, err)
		}
	})
}
