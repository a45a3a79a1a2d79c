package deploy_test

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

const scrubbedSecret = "7771093713556e85d7a876c08cb5bb63"

func wantFailure(pl e2e.PreviewLab, token, want string, args ...string) {
	pl.T.Helper()
	if out, err := pl.Deploy(token, args...); err == nil || !strings.Contains(out, want) {
		pl.T.Errorf("deploy %q: got %v, want a failure with %q", args, err, want)
	}
}

func git(pl e2e.PreviewLab, args ...string) {
	_, err := pl.Server.Git("cafe", args...)
	pl.Check(err)
}

// checkOwnAddress has a preview's task call the preview's address, which needs no login and leads to no other site.
func checkOwnAddress(pl e2e.PreviewLab, name string) {
	pl.T.Helper()
	curl := []string{"exec", "cafe--" + name + "_web.1", "curl", "-sSkLi", "-m", "60"}
	host := "web-" + name + e2e.PreviewDomain
	if page := pl.CLI(1, append(curl, "http://"+host)...); !strings.Contains(page, scrubbedSecret) {
		pl.T.Errorf("the preview's call to its own address got %q, want its page", page)
	}

	page := pl.CLI(1, append(curl, "-H", "Host: "+e2e.EdgeSite, "https://"+host)...)
	if !strings.Contains(page, "404 Not") {
		pl.T.Errorf("the preview's call for production's site got %q, want 404", page)
	}
}

// waitNothingLeft waits until no list and no disk has anything of a preview.
func waitNothingLeft(pl e2e.PreviewLab, nodes int) {
	pl.WaitFor(3*time.Minute, "the previews are gone", func(context.Context) error {
		var all string
		for _, list := range []string{
			"stack previews cafe", "stack following", "service ls", "network ls", "secret ls", "config ls",
			"volume ls --swarm", "image ls --swarm", "edge ls",
		} {
			all += pl.CLI(1, strings.Fields(list)...) + "\n"
		}
		for n := 1; n <= nodes; n++ {
			files, _ := filepath.Glob(filepath.Join(pl.Host(n).Data, "engine", "volumes", "*"))
			all += fmt.Sprintln(files, pl.CLI(n, "volume", "ls"), pl.CLI(n, "image", "ls"), pl.CLI(n, "ps", "-a"))
		}

		leftover := regexp.MustCompile(`.*(cafe-|scrub-|` + e2e.PreviewDomain[1:] + `/).*`)
		if left := leftover.FindAllString(all, 5); left != nil {
			return fmt.Errorf("left are %q", left)
		}
		return nil
	})
}

// TestPreviews has a CI make previews of the guestbook, and rehearse a migration that fails only on real rows.
func TestPreviews(t *testing.T) {
	pl := e2e.NewPreviewLab(t, 1)
	ci := pl.CreateToken(1, "ci", "previewer:cafe")
	wantFailure(pl, ci, "operator:cafe")
	pl.MustDeploy(ci, "--preview", "pr-0", "--dry-run")

	pl.UnderGuests("a copy", func() { pl.MustDeploy(ci, "--preview", "pr-1", "--with-data") })
	pl.WaitPage("web-pr-1"+e2e.PreviewDomain, "401 Unauthorized")
	pl.WaitPage("kim:sesame@web-pr-1"+e2e.PreviewDomain, scrubbedSecret)

	search := fmt.Sprintf(`env | grep production; grep -rl %s "$PGDATA"; true`, e2e.GuestSecret)
	if found := pl.CLI(1, "exec", "cafe--pr-1_db.1", "sh", "-c", search); found != "" {
		t.Errorf("the preview has production's values in %s", found)
	}
	checkOwnAddress(pl, "pr-1")
	pl.WaitPrints(1, "status cafe", "cafe--pr-1 live copy", "https://web-pr-1"+e2e.PreviewDomain)

	pl.Commit("cafe", "Once each", map[string]string{"migrations/2.sql": "create unique index on entries (text)"})
	if out := pl.MustDeploy("", "--preview", "pr-2"); !strings.Contains(out, "https://web-pr-2"+e2e.PreviewDomain) {
		t.Error("the deploy prints no address")
	}
	pl.Commit("cafe", "Leak", map[string]string{".env": "SITE=shop.test", ".dockerignore": ""})
	wantFailure(pl, "", "would give db_password.txt to the preview", "-p", "cafe--pr-2")
	git(pl, "reset", "--hard", "HEAD^")
	wantFailure(pl, ci, "could not create unique index", "--rehearse")

	pl.CLI(1, "stack", "previews", "cafe", "--scrub", "db="+pl.WriteFile("bad.sh", "echo no such table; exit 3"))
	wantFailure(pl, "", "no such table", "--preview", "pr-3", "--with-data")

	pl.CLI(1, "stack", "previews", "cafe", "--max", "2")
	wantFailure(pl, ci, "may have 2 previews", "--preview", "pr-4")

	pl.CLI(1, "stack", "rm", "--wait", "cafe--pr-1", "cafe--pr-2")
	waitNothingLeft(pl, 1)
	if got := pl.Query("cafe", "select count(*) from entries where text = '"+e2e.GuestSecret+"'"); got != "2" {
		t.Errorf("production has %s of its first rows, want 2", got)
	}
}

// TestPreviewsOfBranches follows two branches with different migrations, and deletes them as the leader dies.
func TestPreviewsOfBranches(t *testing.T) {
	pl := e2e.NewPreviewLab(t, 3)
	for branch, migration := range map[string]string{
		"feature/likes":  "alter table entries add likes int",
		"feature/unique": "create unique index on entries (text)",
		"other":          "drop table entries",
	} {
		git(pl, "checkout", "-qb", branch, "main")
		pl.Commit("cafe", "Migrate", map[string]string{"migrations/2.sql": migration})
	}

	pl.CreateSecret("cafe", "cafe_git", e2e.GitToken)
	pl.CLI(2, "stack", "follow", "--safe-policy=false", "-d", "--git", pl.Url+"cafe#main", "--secret",
		"cafe_git", "--ca", pl.CaFile,
		"--previews", "feature/*", "--with-data", "cafe")
	pl.WaitPage("kim:sesame@web-feature-likes"+e2e.PreviewDomain, scrubbedSecret)
	pl.WaitPrints(2, "stack following cafe--feature-unique", "State: failed", "could not create unique index")
	pl.WaitPrints(2, "stack previews cafe", "cafe--feature-likes live copy", "cafe--feature-unique failed")
	pl.Query("cafe--feature-likes", "select likes from entries")

	leader := pl.WaitLeader(1, time.Minute)
	git(pl, "checkout", "-q", "main")
	git(pl, "branch", "-D", "feature/likes", "feature/unique")
	pl.CLI(1, "stack", "sync", "-d", "cafe")
	pl.Check(pl.Kill(t.Context(), leader))
	pl.WaitNodeStatus(leader%3+1, leader, "Down", time.Minute)
	pl.Check(pl.Start(t.Context(), leader))
	pl.WaitNodeStatus(1, leader, "Ready", time.Minute)

	waitNothingLeft(pl, 3)
	pl.WaitPage(e2e.EdgeSite, e2e.GuestSecret)
}

// TestPreviewOfAGigabyte logs what a copy costs, beside cp and a backup.
func TestPreviewOfAGigabyte(t *testing.T) {
	pl := e2e.NewPreviewLab(t, 1)
	pl.Query("cafe",
		"create unlogged table ballast as select repeat(md5(n::text), 60) from generate_series(1, 500000) n")
	pl.Query("cafe", "vacuum freeze analyze")
	pl.Query("cafe", "checkpoint")

	data := pl.CLI(1, "volume", "inspect", "--format", "{{.Mountpoint}}", "cafe_data")
	run := func(line string) {
		began := time.Now()
		out, err := pl.Command(t.Context(), 1, "sh", "-ec", line, data,
			filepath.Join(pl.Dir(), "copy")).CombinedOutput()
		pl.Check(err)
		t.Logf("%s: %s %s", line, time.Since(began), out)
	}

	for range 3 {
		run(`du -sh "$0"; rm -rf "$1"; sync`)
		run(`cp -a "$0" "$1"; sync`)
		run(`rm -rf "$1"; sync`)
		pl.MustDeploy("", "--rehearse", "db")
		waitNothingLeft(pl, 1)
	}

	pl.UnderGuests("a copy", func() { pl.MustDeploy("", "--rehearse", "db") })
	pl.CLI(1, "backup", "create", "offsite", filepath.Join(pl.Dir(), "backups"))
	pl.UnderGuests("a backup", func() {
		pl.CLI(1, "volume", "update", "--backup", "offsite", "cafe_data")
		_, err := pl.Shoal(t.Context(), 1, "volume", "backup", "cafe_data")
		pl.Check(err)
	})
}
