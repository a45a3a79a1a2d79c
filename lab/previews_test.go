package lab_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

const (
	previewDomain = ".preview.example.test"
	// guestSecret is in production's rows, twice. Its hash is scrubbedSecret.
	guestSecret    = "anna@example.org"
	scrubbedSecret = "7771093713556e85d7a876c08cb5bb63"
)

// previewLab has the guestbook in production, with its folder as a repository, and allows previews with data.
type previewLab struct {
	followLab
	edge edgeLab
	dir  string
}

func newPreviewLab(t *testing.T, managers int) previewLab {
	fl := newFollowLabOf(t, managers, managers)
	fl.needSoftware()
	pl := previewLab{fl, fl.enableEdge(1), filepath.Join(fl.server.Dir, "cafe")}

	pl.check(os.CopyFS(pl.dir, os.DirFS("../examples/guestbook")))
	pl.commit("cafe", "Open the cafe", map[string]string{"db_password.txt": "production's"})
	if out := pl.mustDeploy(""); !strings.Contains(out, "https://"+edgeSite) {
		t.Error("the first deploy prints no address at the edge")
	}
	pl.query("cafe", fmt.Sprintf("insert into entries (text) values ('%s'), ('%[1]s')", guestSecret))

	guide, err := os.ReadFile("../docs/guides/previews.md")
	pl.check(err)
	script := regexp.MustCompile("(?s)title=\"scrub.sh\"\n(.*?)```").FindSubmatch(guide)[1]
	pl.shoal(1, "stack", "previews", "cafe", "--domain", previewDomain[1:], "--max", "3",
		"--scrub", "db="+pl.writeFile("scrub.sh", string(script)), "--login", pl.writeFile("logins", "kim:sesame"))
	return pl
}

// deploy deploys the folder with a token, or else as an admin.
func (pl previewLab) deploy(token string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(pl.t.Context(), 5*time.Minute)
	defer cancel()

	cmd := pl.commandWithToken(ctx, 1, token, append([]string{"deploy"}, args...)...)
	cmd.Dir = pl.dir
	if token == "" {
		cmd.Env = append(cmd.Env[:2], "SHOAL_HOST=unix://"+pl.Host(1).Socket)
	}

	out, err := cmd.CombinedOutput()
	pl.t.Logf("$ shoal deploy %s\n%s", strings.Join(args, " "), out)
	return strings.Join(strings.Fields(string(out)), " "), err
}

func (pl previewLab) mustDeploy(token string, args ...string) string {
	pl.t.Helper()
	out, err := pl.deploy(token, args...)
	pl.check(err)
	return out
}

func (pl previewLab) wantFailure(token, want string, args ...string) {
	pl.t.Helper()
	if out, err := pl.deploy(token, args...); err == nil || !strings.Contains(out, want) {
		pl.t.Errorf("deploy %q: got %v, want a failure with %q", args, err, want)
	}
}

func (pl previewLab) query(stack, statement string) string {
	return pl.shoal(1, "exec", stack+"_db.1", "psql", "-U", "postgres", "-qAtc", statement)
}

func (pl previewLab) git(args ...string) {
	_, err := pl.server.Git("cafe", args...)
	pl.check(err)
}

// visit gets a page through the edge, or posts an entry, and returns the status and the page.
func (pl previewLab) visit(host, entry string) string {
	client := http.Client{Transport: pl.edge.transportTo(pl.Host(1).Addr), Timeout: time.Minute}
	defer client.CloseIdleConnections()

	send := client.Get
	if entry != "" {
		send = func(url string) (*http.Response, error) {
			return client.PostForm(url, map[string][]string{"text": {entry}})
		}
	}

	resp, err := send("https://" + host)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()

	page, _ := io.ReadAll(resp.Body)
	return resp.Status + " " + string(page)
}

func (pl previewLab) waitPage(host, want string) {
	pl.t.Helper()
	pl.waitFor(2*time.Minute, host+" has "+want, func(context.Context) error {
		if page := pl.visit(host, ""); !strings.Contains(page, want) {
			return fmt.Errorf("got %s", page)
		}
		return nil
	})
}

// underGuests signs production's guestbook while do runs. No request may fail, and no entry be lost.
func (pl previewLab) underGuests(what string, do func()) {
	pl.waitPage(edgeSite, "200 OK")
	ctx, stop := context.WithCancel(pl.t.Context())

	var guest sync.WaitGroup
	defer guest.Wait()
	defer stop()

	var slowest time.Duration
	signed := 0
	guest.Go(func() {
		for pace := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-pace {
			began := time.Now()
			if page := pl.visit(edgeSite, what); !strings.HasPrefix(page, "200") {
				pl.t.Errorf("%s: production answers %.200s", what, page)
			}
			signed, slowest = signed+1, max(slowest, time.Since(began))
		}
	})

	do()
	stop()
	guest.Wait()

	pl.t.Logf("%s: the slowest of %d requests to production took %s", what, signed, slowest)
	if got := pl.query("cafe", "select count(*) from entries where text = '"+what+"'"); got != fmt.Sprint(signed) {
		pl.t.Errorf("%s: production has %s new rows, want %d", what, got, signed)
	}
}

// checkOwnAddress has a preview's task call the preview's address, which needs no login and leads to no other site.
func (pl previewLab) checkOwnAddress(name string) {
	pl.t.Helper()
	curl := []string{"exec", "cafe--" + name + "_web.1", "curl", "-sSkLi", "-m", "60"}
	host := "web-" + name + previewDomain
	if page := pl.shoal(1, append(curl, "http://"+host)...); !strings.Contains(page, scrubbedSecret) {
		pl.t.Errorf("the preview's call to its own address got %q, want its page", page)
	}

	page := pl.shoal(1, append(curl, "-H", "Host: "+edgeSite, "https://"+host)...)
	if !strings.Contains(page, "404 Not") {
		pl.t.Errorf("the preview's call for production's site got %q, want 404", page)
	}
}

// waitNothingLeft waits until no list and no disk has anything of a preview.
func (pl previewLab) waitNothingLeft(nodes int) {
	pl.waitFor(3*time.Minute, "the previews are gone", func(context.Context) error {
		var all string
		for _, list := range []string{
			"stack previews cafe", "stack following", "service ls", "network ls", "secret ls", "config ls",
			"volume ls --swarm", "image ls --swarm", "edge ls",
		} {
			all += pl.shoal(1, strings.Fields(list)...) + "\n"
		}
		for n := 1; n <= nodes; n++ {
			files, _ := filepath.Glob(filepath.Join(pl.Host(n).Data, "engine", "volumes", "*"))
			all += fmt.Sprintln(files, pl.shoal(n, "volume", "ls"), pl.shoal(n, "image", "ls"), pl.shoal(n, "ps", "-a"))
		}

		if left := regexp.MustCompile(`.*(cafe-|scrub-|`+previewDomain[1:]+`/).*`).FindAllString(all, 5); left != nil {
			return fmt.Errorf("left are %q", left)
		}
		return nil
	})
}

// TestPreviews has a CI make previews of the guestbook, and rehearse a migration that fails only on real rows.
func TestPreviews(t *testing.T) {
	pl := newPreviewLab(t, 1)
	ci := pl.createToken(1, "ci", "previewer:cafe")
	pl.wantFailure(ci, "operator:cafe")
	pl.mustDeploy(ci, "--preview", "pr-0", "--dry-run")

	pl.underGuests("a copy", func() { pl.mustDeploy(ci, "--preview", "pr-1", "--with-data") })
	pl.waitPage("web-pr-1"+previewDomain, "401 Unauthorized")
	pl.waitPage("kim:sesame@web-pr-1"+previewDomain, scrubbedSecret)

	search := fmt.Sprintf(`env | grep production; grep -rl %s "$PGDATA"; true`, guestSecret)
	if found := pl.shoal(1, "exec", "cafe--pr-1_db.1", "sh", "-c", search); found != "" {
		t.Errorf("the preview has production's values in %s", found)
	}
	pl.checkOwnAddress("pr-1")
	pl.waitPrints(1, "status cafe", "cafe--pr-1 live copy", "https://web-pr-1"+previewDomain)

	pl.commit("cafe", "Once each", map[string]string{"migrations/2.sql": "create unique index on entries (text)"})
	if out := pl.mustDeploy("", "--preview", "pr-2"); !strings.Contains(out, "https://web-pr-2"+previewDomain) {
		t.Error("the deploy prints no address")
	}
	pl.commit("cafe", "Leak", map[string]string{".env": "SITE=shop.test", ".dockerignore": ""})
	pl.wantFailure("", "would give db_password.txt to the preview", "-p", "cafe--pr-2")
	pl.git("reset", "--hard", "HEAD^")
	pl.wantFailure(ci, "could not create unique index", "--rehearse")

	pl.shoal(1, "stack", "previews", "cafe", "--scrub", "db="+pl.writeFile("bad.sh", "echo no such table; exit 3"))
	pl.wantFailure("", "no such table", "--preview", "pr-3", "--with-data")

	pl.shoal(1, "stack", "previews", "cafe", "--max", "2")
	pl.wantFailure(ci, "may have 2 previews", "--preview", "pr-4")

	pl.shoal(1, "stack", "rm", "--wait", "cafe--pr-1", "cafe--pr-2")
	pl.waitNothingLeft(1)
	if got := pl.query("cafe", "select count(*) from entries where text = '"+guestSecret+"'"); got != "2" {
		t.Errorf("production has %s of its first rows, want 2", got)
	}
}

// TestPreviewsOfBranches follows two branches with different migrations, and deletes them as the leader dies.
func TestPreviewsOfBranches(t *testing.T) {
	pl := newPreviewLab(t, 3)
	for branch, migration := range map[string]string{
		"feature/likes":  "alter table entries add likes int",
		"feature/unique": "create unique index on entries (text)",
		"other":          "drop table entries",
	} {
		pl.git("checkout", "-qb", branch, "main")
		pl.commit("cafe", "Migrate", map[string]string{"migrations/2.sql": migration})
	}

	pl.createSecret("cafe", "cafe_git", gitToken)
	pl.shoal(2, "stack", "follow", "--safe-policy=false", "-d", "--git", pl.url+"cafe#main", "--secret",
		"cafe_git", "--ca", pl.caFile,
		"--previews", "feature/*", "--with-data", "cafe")
	pl.waitPage("kim:sesame@web-feature-likes"+previewDomain, scrubbedSecret)
	pl.waitPrints(2, "stack following cafe--feature-unique", "State: failed", "could not create unique index")
	pl.waitPrints(2, "stack previews cafe", "cafe--feature-likes live copy", "cafe--feature-unique failed")
	pl.query("cafe--feature-likes", "select likes from entries")

	leader := pl.waitLeader(1, time.Minute)
	pl.git("checkout", "-q", "main")
	pl.git("branch", "-D", "feature/likes", "feature/unique")
	pl.shoal(1, "stack", "sync", "-d", "cafe")
	pl.check(pl.Kill(t.Context(), leader))
	pl.waitNodeStatus(leader%3+1, leader, "Down", time.Minute)
	pl.check(pl.Start(t.Context(), leader))
	pl.waitNodeStatus(1, leader, "Ready", time.Minute)

	pl.waitNothingLeft(3)
	pl.waitPage(edgeSite, guestSecret)
}

// TestPreviewOfAGigabyte logs what a copy costs, beside cp and a backup.
func TestPreviewOfAGigabyte(t *testing.T) {
	pl := newPreviewLab(t, 1)
	pl.query("cafe", "create unlogged table ballast as select repeat(md5(n::text), 60) from generate_series(1, 500000) n")
	pl.query("cafe", "vacuum freeze analyze")
	pl.query("cafe", "checkpoint")

	data := pl.shoal(1, "volume", "inspect", "--format", "{{.Mountpoint}}", "cafe_data")
	run := func(line string) {
		began := time.Now()
		out, err := pl.Command(t.Context(), 1, "sh", "-ec", line, data, filepath.Join(pl.Dir(), "copy")).CombinedOutput()
		pl.check(err)
		t.Logf("%s: %s %s", line, time.Since(began), out)
	}

	for range 3 {
		run(`du -sh "$0"; rm -rf "$1"; sync`)
		run(`cp -a "$0" "$1"; sync`)
		run(`rm -rf "$1"; sync`)
		pl.mustDeploy("", "--rehearse", "db")
		pl.waitNothingLeft(1)
	}

	pl.underGuests("a copy", func() { pl.mustDeploy("", "--rehearse", "db") })
	pl.shoal(1, "backup", "create", "offsite", filepath.Join(pl.Dir(), "backups"))
	pl.underGuests("a backup", func() {
		pl.shoal(1, "volume", "update", "--backup", "offsite", "cafe_data")
		_, err := pl.Shoal(t.Context(), 1, "volume", "backup", "cafe_data")
		pl.check(err)
	})
}
