package cluster

import (
	"net/url"
	"regexp"
	"strings"
)

// GitHostKind names the API of a Git host.
type GitHostKind string

// The values of GitHostKind. Forgejo and Codeberg have Gitea's API.
const (
	GitHub GitHostKind = "github"
	GitLab GitHostKind = "gitlab"
	Gitea  GitHostKind = "gitea"
)

// repositoryPath matches OWNER/NAME with any further folders. No part is "." or "..", or needs escaping.
var repositoryPath = regexp.MustCompile(`^\.*[\w-][\w.-]*(/\.*[\w-][\w.-]*)+$`)

func (s *FollowSpec) checkReport() error {
	switch {
	case s.Report == "" && s.ReportSecret == "" && s.ReportURL == "":
		return nil
	case s.Report == "":
		return invalidArgument("--report-secret and --report-url need --report github, gitlab or gitea")
	case s.Report != GitHub && s.Report != GitLab && s.Report != Gitea:
		return invalidArgument("invalid --report %.30q: use github, gitlab or gitea (also for Forgejo)", s.Report)
	case s.ReportSecret == "":
		return invalidArgument("--report needs an API token: name its secret with --report-secret")
	}

	_, err := s.StatusURL()
	return err
}

// StatusURL returns the URL that takes a commit's status once the commit's ID is appended. It is derived from the
// repository's URL, so that the token cannot be sent to another host. Errors are InvalidArgument.
func (s *FollowSpec) StatusURL() (string, error) {
	repository, err := ParseGitURL(s.URL)
	if err != nil {
		return "", err
	}

	site, err := s.findGitSite(repository)
	if err != nil {
		return "", err
	}

	// Under a path prefix, HTTPS URLs have the prefix, and SSH URLs do not.
	name := repository.Path
	if !repository.IsSSH {
		name = strings.TrimPrefix(name, site.Path+"/")
	}

	name = strings.TrimSuffix(strings.Trim(name, "/"), ".git")
	hasTooManyFolders := s.Report != GitLab && strings.Count(name, "/") > 1 // only GitLab has subgroups
	if !repositoryPath.MatchString(name) || hasTooManyFolders {
		return "", invalidArgument("--report needs a repository named OWNER/NAME, not %.70q: "+
			"if the Git host is served under a path, give its address with --report-url", name)
	}

	switch {
	case s.Report == GitLab:
		return site.String() + "/api/v4/projects/" + url.PathEscape(name) + "/statuses/", nil
	case s.Report == Gitea:
		return site.String() + "/api/v1/repos/" + name + "/statuses/", nil
	case site.Host == "github.com" || strings.HasSuffix(site.Host, ".ghe.com"):
		return "https://api." + site.Host + "/repos/" + name + "/statuses/", nil
	}
	return site.String() + "/api/v3/repos/" + name + "/statuses/", nil // GitHub Enterprise Server
}

// findGitSite returns the web address of a repository's Git host, without a final slash.
func (s *FollowSpec) findGitSite(repository GitURL) (*url.URL, error) {
	switch repository.Host {
	case "ssh.github.com", "www.github.com":
		repository.Host = "github.com"
	case "altssh.gitlab.com":
		repository.Host = "gitlab.com"
	}

	if s.ReportURL == "" {
		if repository.IsSSH {
			repository.Port = 443
		}
		return &url.URL{Scheme: "https", Host: strings.TrimSuffix(repository.Server(), ":443")}, nil
	}

	site, err := url.Parse(strings.TrimRight(s.ReportURL, "/"))
	isPlain := isPlainGitText(s.ReportURL) && !strings.ContainsAny(s.ReportURL, "?@")
	if err != nil || !isPlain || site.Scheme != "https" || strings.ToLower(site.Hostname()) != repository.Host {
		return nil, invalidArgument("invalid --report-url: the token goes only to the repository's host, "+
			"so give https://%s with an optional port and path", repository.Host)
	}
	return site, nil
}
