package e2e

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
	// PreviewDomain follows a preview's name in its host name.
	PreviewDomain = ".preview.example.test"
	// GuestSecret is in production's rows, twice. Its hash is scrubbedSecret.
	GuestSecret = "anna@example.org"
)

// PreviewLab has the guestbook in production, with its folder as a repository, and allows previews with data.
type PreviewLab struct {
	FollowLab
	Edge    EdgeLab
	WorkDir string
}

// NewPreviewLab returns a swarm with the edge, and the guestbook as the project cafe in a Git repository.
func NewPreviewLab(t *testing.T, managers int) PreviewLab {
	fl := NewFollowLabOf(t, managers, managers)
	fl.NeedSoftware()
	pl := PreviewLab{fl, fl.EnableEdge(1), filepath.Join(fl.Server.Dir, "cafe")}

	pl.Check(os.CopyFS(pl.WorkDir, os.DirFS("../../../examples/guestbook")))
	pl.Commit("cafe", "Open the cafe", map[string]string{"db_password.txt": "production's"})
	if out := pl.MustDeploy(""); !strings.Contains(out, "https://"+EdgeSite) {
		t.Error("the first deploy prints no address at the edge")
	}
	pl.Query("cafe", fmt.Sprintf("insert into entries (text) values ('%s'), ('%[1]s')", GuestSecret))

	guide, err := os.ReadFile("../../../docs/guides/previews.md")
	pl.Check(err)
	script := regexp.MustCompile("(?s)title=\"scrub.sh\"\n(.*?)```").FindSubmatch(guide)[1]
	pl.CLI(1, "stack", "previews", "cafe", "--domain", PreviewDomain[1:], "--max", "3",
		"--scrub", "db="+pl.WriteFile("scrub.sh", string(script)), "--login", pl.WriteFile("logins", "kim:sesame"))
	return pl
}

// Deploy deploys the folder with a token, or else as an admin.
func (pl PreviewLab) Deploy(token string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(pl.T.Context(), 5*time.Minute)
	defer cancel()

	cmd := pl.CommandWithToken(ctx, 1, token, append([]string{"deploy"}, args...)...)
	cmd.Dir = pl.WorkDir
	if token == "" {
		cmd.Env = append(cmd.Env[:2], "SHOAL_HOST=unix://"+pl.Host(1).Socket)
	}

	out, err := cmd.CombinedOutput()
	pl.T.Logf("$ shoal deploy %s\n%s", strings.Join(args, " "), out)
	return strings.Join(strings.Fields(string(out)), " "), err
}

// MustDeploy deploys the project and returns the output. It fails the test on an error.
func (pl PreviewLab) MustDeploy(token string, args ...string) string {
	pl.T.Helper()
	out, err := pl.Deploy(token, args...)
	pl.Check(err)
	return out
}

// Query runs an SQL statement in a stack's database, and returns the rows.
func (pl PreviewLab) Query(stack, statement string) string {
	return pl.CLI(1, "exec", stack+"_db.1", "psql", "-U", "postgres", "-qAtc", statement)
}

// Visit gets a page through the edge, or posts an entry, and returns the status and the page.
func (pl PreviewLab) Visit(host, entry string) string {
	client := http.Client{Transport: pl.Edge.TransportTo(pl.Host(1).Addr), Timeout: time.Minute}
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

// WaitPage waits until a site's page contains want.
func (pl PreviewLab) WaitPage(host, want string) {
	pl.T.Helper()
	pl.WaitFor(2*time.Minute, host+" has "+want, func(context.Context) error {
		if page := pl.Visit(host, ""); !strings.Contains(page, want) {
			return fmt.Errorf("got %s", page)
		}
		return nil
	})
}

// UnderGuests signs production's guestbook while do runs. No request may fail, and no entry be lost.
func (pl PreviewLab) UnderGuests(what string, do func()) {
	pl.WaitPage(EdgeSite, "200 OK")
	ctx, stop := context.WithCancel(pl.T.Context())

	var guest sync.WaitGroup
	defer guest.Wait()
	defer stop()

	var slowest time.Duration
	signed := 0
	guest.Go(func() {
		for pace := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-pace {
			began := time.Now()
			if page := pl.Visit(EdgeSite, what); !strings.HasPrefix(page, "200") {
				pl.T.Errorf("%s: production answers %.200s", what, page)
			}
			signed, slowest = signed+1, max(slowest, time.Since(began))
		}
	})

	do()
	stop()
	guest.Wait()

	pl.T.Logf("%s: the slowest of %d requests to production took %s", what, signed, slowest)
	if got := pl.Query("cafe", "select count(*) from entries where text = '"+what+"'"); got != fmt.Sprint(signed) {
		pl.T.Errorf("%s: production has %s new rows, want %d", what, got, signed)
	}
}
