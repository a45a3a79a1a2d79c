// Command advisories asks the OSV database about the versions of runc, crun and restic that Shoal carries, and fails
// if an advisory for one of them has not been assessed. dist/vulncheck.sh runs it in the root of the repository.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"regexp"
	"slices"
	"time"
)

const (
	queryURL = "https://api.osv.dev/v1/query"
	timeout  = 3 * time.Minute
)

// assessments are the pages that name an advisory as open, or explain why it does not apply.
var assessments = []string{"SECURITY.md", "docs/internals/design/releases.md"}

// versionFiles hold the versions of a release and of `make client`.
var versionFiles = []string{"dist/programs.mk", "dist/fetch/pins"}

// program is a package as OSV names it.
type program struct {
	Ecosystem string `json:"ecosystem"`
	Name      string `json:"name"`

	beforeVersion string // a pattern for what precedes its version in versionFiles
}

var programs = []program{
	{"Go", "github.com/opencontainers/runc", `runc@v|runc/releases/download/v`},
	{"GIT", "https://github.com/containers/crun.git", `CRUN_SOURCE += |crun/releases/download/`},
	{"Go", "github.com/restic/restic", `RESTIC += |restic/releases/download/v`},
}

type query struct {
	Package   program `json:"package"`
	Version   string  `json:"version"`
	PageToken string  `json:"page_token,omitempty"`
}

type page struct {
	Advisories []advisory `json:"vulns"`
	NextToken  string     `json:"next_page_token"`
}

type advisory struct {
	ID      string   `json:"id"`
	Aliases []string `json:"aliases"`
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	err := check(ctx, os.DirFS("."), queryURL)
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// check returns an error for each advisory that no page of the repository assesses.
func check(ctx context.Context, repo fs.FS, url string) error {
	queries, err := listQueries(repo)
	if err != nil {
		return err
	}

	assessed, err := readAssessed(repo)
	if err != nil {
		return err
	}
	isAssessed := func(id string) bool { return slices.Contains(assessed, id) }

	var unassessed []error
	for _, q := range queries {
		advisories, err := q.fetchAll(ctx, url)
		if err != nil {
			// dist/vulncheck.sh knows an unreachable database by these words, which are govulncheck's.
			return fmt.Errorf("fetching vulnerabilities of %s: %w", q.Package.Name, err)
		}

		for _, a := range advisories {
			if !isAssessed(a.ID) && !slices.ContainsFunc(a.Aliases, isAssessed) {
				unassessed = append(unassessed, fmt.Errorf("%s %s has %s: update it, or add that to the open "+
					"advisories of SECURITY.md", q.Package.Name, q.Version, a.ID))
			}
		}
	}

	return errors.Join(unassessed...)
}

// listQueries returns a query for each version of each program.
func listQueries(repo fs.FS) ([]query, error) {
	var queries []query
	for _, name := range versionFiles {
		text, err := fs.ReadFile(repo, name)
		if err != nil {
			return nil, err
		}

		for _, p := range programs {
			match := regexp.MustCompile(`(?:` + p.beforeVersion + `)([0-9.]+)`).FindSubmatch(text)
			if match == nil {
				return nil, fmt.Errorf("%s has no version of %s", name, p.Name)
			}

			if q := (query{Package: p, Version: string(match[1])}); !slices.Contains(queries, q) {
				queries = append(queries, q)
			}
		}
	}

	return queries, nil
}

var advisoryID = regexp.MustCompile(`[A-Z]+(-\w+)+`)

// readAssessed returns the IDs of the advisories that the assessments name.
func readAssessed(repo fs.FS) ([]string, error) {
	var ids []string
	for _, name := range assessments {
		text, err := fs.ReadFile(repo, name)
		if err != nil {
			return nil, err
		}

		ids = append(ids, advisoryID.FindAllString(string(text), -1)...)
	}

	return ids, nil
}

func (q query) fetchAll(ctx context.Context, url string) ([]advisory, error) {
	var all []advisory
	for {
		p, err := q.fetchPage(ctx, url)
		if err != nil {
			return nil, err
		}

		all = append(all, p.Advisories...)
		if p.NextToken == "" {
			return all, nil
		}
		q.PageToken = p.NextToken
	}
}

func (q query) fetchPage(ctx context.Context, url string) (*page, error) {
	body, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answered %s", url, resp.Status)
	}

	var p page
	return &p, json.NewDecoder(resp.Body).Decode(&p)
}
