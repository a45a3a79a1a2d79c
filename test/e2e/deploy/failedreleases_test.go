package deploy_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// jobsProject is a Django site without a health check, PostgreSQL with a migration, and a worker on a Redis queue.
var jobsProject = ordinaryProject{name: "jobs", pageFile: "shop.py", storesNotes: true, hasWorker: true}

// failedRelease is a release of [jobsProject] with one mistake.
type failedRelease struct {
	name    string
	mistake fileEdit
	// sound holds the release's other changes, which the fix keeps.
	sound []fileEdit
	// isPageNew means that the site has the release's page after the failure.
	isPageNew bool
	printed   string // a regular expression
}

var failedReleases = []failedRelease{{
	name:    "the migration crashes",
	mistake: fileEdit{"migrate.py", "    if statement not", "    if statment not"},
	printed: `NameError.* was rolled back`,
}, {
	name:    "the site crashes",
	mistake: fileEdit{"gunicorn.conf.py", "", "import missing"},
	printed: `jobs_worker stays at revision \d+, because that version works`,
}, {
	name:    "the site serves only errors",
	mistake: fileEdit{"shop.py", "{count} notes", "{cuont} notes"},
	printed: `service jobs_web.* 500`,
}, {
	name:    "the worker crashes after a migration, and after its first jobs",
	mistake: fileEdit{"worker.py", "HTTPServer((", "HttpServer(("},
	sound: []fileEdit{
		{"migrate.py", "\n]", "\n    \"ALTER TABLE notes RENAME name TO title\",\n]"},
		{"shop.py", `COLUMN = "name"`, `COLUMN = "title"`},
	},
	isPageNew: true,
	printed:   `jobs_web stays at revision \d+, because that version works`,
}}

// TestFailedReleasesLoseNoWork deploys the [failedReleases] under a writer. After each the site must answer with all
// confirmed rows, and after its fix the worker must have all their jobs.
func TestFailedReleasesLoseNoWork(t *testing.T) {
	site := startProjectSite(t, engineShoal, projectCase{jobsProject, nil, 1})
	for _, release := range failedReleases {
		if !t.Run(release.name, func(t *testing.T) { site.forSubtest(t).failAndFix(release) }) {
			return
		}
	}
}

func (s *projectSite) failAndFix(release failedRelease) {
	applyEdits(s.T, s.dir, release.sound...)
	fix := applyEdits(s.T, s.dir, release.mistake)
	if release.isPageNew {
		s.raiseNumber(s.project.pageFile, "edition", &s.edition)
	}

	stopLoad := s.startLoad(false)
	result := s.deploy()
	s.T.Logf("The deploy has printed:\n%s", result.output)
	s.WaitFor(returnTime, "the site answers", s.checkPage)

	load := stopLoad()
	s.T.Logf("%s and %s requests have failed, and %d notes were confirmed",
		load.fresh, load.keptAlive, len(load.confirmed))
	if result.err == nil || result.timedOut || len(load.confirmed) == 0 {
		s.T.Fatalf("got %v and %d notes, want a failed deploy under a writer", result.err, len(load.confirmed))
	}
	s.requirePrinted(result.output, release.printed)

	s.confirmed = append(s.confirmed, load.confirmed...)
	if lost := s.takeLostNotes(); len(lost) > 0 {
		s.T.Errorf("the site lacks the confirmed rows %s", lost)
	}

	fix()
	s.repair()
	s.WaitFor(returnTime, "the worker has all jobs", s.checkJobs)
}

// checkJobs returns an error unless the worker has processed each confirmed note.
func (s *projectSite) checkJobs(ctx context.Context) error {
	list, err := s.prober.get(ctx, "/processed")
	if err != nil {
		return err
	}

	done := strings.Fields(list)
	isDone := func(note string) bool { return slices.Contains(done, note) }
	if missing := slices.DeleteFunc(slices.Clone(s.confirmed), isDone); len(missing) > 0 {
		return fmt.Errorf("it lacks %s", missing)
	}
	return nil
}
