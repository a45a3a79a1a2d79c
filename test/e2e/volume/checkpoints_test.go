package volume_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

const neighborSite = "neighbor.example.test"

// TestUndoBadRelease takes the guestbook back after a migration that drops a column, while another stack fails no
// request. SHOAL_DATA_MB adds a file of that size to the database's volume, for the times in the log.
func TestUndoBadRelease(t *testing.T) {
	pl := e2e.NewPreviewLab(t, 1)
	pl.WaitPage(e2e.EdgeSite, e2e.GuestSecret)

	stopNeighbor := startNeighbor(pl)
	defer stopNeighbor()

	expect := func(what, got, want string) {
		t.Helper()
		if !strings.Contains(strings.Join(strings.Fields(got), " "), want) {
			t.Errorf("%s: got %q, want it to contain %q", what, got, want)
		}
	}

	pl.UnderGuests("a release with a checkpoint", func() {
		timePlainCopy(pl, strconv.Itoa(testsize.Megabytes(t, 1))) // under the same load as the checkpoint
		pl.Commit("cafe", "Add a column", map[string]string{"migrations/2.sql": "alter table entries add mood text;"})
		expect("the deploy", pl.MustDeploy(""), "Checkpoint of cafe_data before the migration")
	})

	rows := pl.Query("cafe", "select count(text) from entries")
	const losesText = "alter table entries drop text, add text text default 'lost';"
	pl.Commit("cafe", "Drop a column", map[string]string{"migrations/3.sql": losesText})
	pl.MustDeploy("")
	pl.WaitPage(e2e.EdgeSite, "<li>lost")

	out := runStackCommand(pl, "rollback", "--wait", "cafe")
	expect("the plain rollback", out, "the migration of revision 3 stays")
	expect("the plain rollback", out, "shoal stack rollback --with-data --to 2 cafe")
	expect("the history", runStackCommand(pl, "history", "cafe"), "data of revision 2")
	checkUnconfirmedRollbacks(pl)
	pl.WaitPage(e2e.EdgeSite, "<li>lost")

	// The edge may hold every request until the stack is back, so the downtime shows only as a gap between answers.
	var longestGap time.Duration
	lastAnswer, gapBegan := time.Now(), time.Now()
	stopTiming := keepVisiting(pl, e2e.EdgeSite+"/health", func(page string) {
		if !strings.HasPrefix(page, "200") {
			return
		}
		if gap := time.Since(lastAnswer); gap > longestGap {
			longestGap, gapBegan = gap, lastAnswer
		}
		lastAnswer = time.Now()
	})
	defer stopTiming()

	out = runStackCommand(pl, "rollback", "--with-data", "--to", "2", "--yes", "cafe")
	expect("the rollback", out, "kept in cafe_data@1")
	pl.WaitPage(e2e.EdgeSite, "a release with a checkpoint")
	stopTiming()
	t.Logf("the stack was stopped for %s", longestGap)
	logRestart(pl, gapBegan)

	if got := pl.Query("cafe", "select count(text) from entries"); got != rows {
		t.Errorf("the guestbook has %s entries, want %s", got, rows)
	}
	expect("the volumes", pl.CLI(1, "volume", "ls"), "cafe_data@1")

	// The restored data has never seen a migration of that name.
	pl.Commit("cafe", "Drop the right column", map[string]string{"migrations/3.sql": "alter table entries drop mood;"})
	pl.MustDeploy("")
	expect("the migrations", pl.Query("cafe", "select max(name) from migrations"), "3.sql")
	pl.WaitPage(e2e.EdgeSite, "200 OK")
}

// badWordPress upgrades the files and the tables when it starts, as WordPress does, and breaks both. It stays healthy.
const badWordPress = `FROM wordpress:7
COPY upgrade.php /
ENTRYPOINT ["bash", "-c", "cp /upgrade.php index.php; rm -rf wp-content/uploads; exec entrypoint apache2-foreground"]
`

// badWordPressUpgrade runs at the first visit.
const badWordPressUpgrade = `<?php require 'wp-load.php';
$wpdb->query('alter table wp_posts drop post_title');
http_response_code(500);
`

// TestUndoWordPressUpgrade takes examples/wordpress back with one command, while another stack fails no request.
func TestUndoWordPressUpgrade(t *testing.T) {
	fl := e2e.NewFollowLabOf(t, 2, 2)
	fl.NeedSoftware()
	pl := e2e.PreviewLab{FollowLab: fl, Edge: fl.EnableEdge(1), WorkDir: filepath.Join(t.TempDir(), "blog")}
	stopNeighbor := startNeighbor(pl)
	defer stopNeighbor()

	b := &e2e.Blog{EdgeLab: pl.Edge, WorkDir: pl.WorkDir, Via: 1}
	b.Check(os.CopyFS(b.WorkDir, os.DirFS("../../../examples/wordpress")))
	write(b, ".env", "SITE="+e2e.EdgeSite)
	write(b, "db_password.txt", "first")
	write(b, "db_root_password.txt", "root")
	t.Cleanup(func() { explainFailure(b) })

	pl.MustDeploy("")
	b.Author = e2e.StartAuthor(b.EdgeLab)
	b.WaitForPosts()

	upgradedAt := time.Now()
	write(b, "Dockerfile", badWordPress)
	write(b, "upgrade.php", badWordPressUpgrade)
	const goesLive = `deploy: {labels: {shoal.ready.path: "off"}}`
	write(b, "compose.override.yaml", "services: {web: {image: !reset null, build: ., "+goesLive+"}}")
	pl.MustDeploy("")
	pl.WaitPage(e2e.EdgeSite, "500 Internal Server Error")
	if column := query(b, "show columns from wp_posts like 'post_title'"); column != "" {
		t.Fatalf("the upgrade has left the column %s", column)
	}
	mayLose(b.Author, upgradedAt, time.Now())

	runStackCommand(pl, "rollback", "--with-data", "--yes", "blog")
	liveAt := time.Now()
	if page := pl.Visit(e2e.EdgeSite, ""); !strings.HasPrefix(page, "200") {
		t.Errorf("the stack is live, but the site answers %.300s", page)
	}
	t.Logf("the first page took %s", time.Since(liveAt))
	checkData(b, "rollback", upgradedAt)
	waitForCopies(b.TestLab, 1, "blog_data")
}

// startNeighbor deploys another stack, which must answer every request until stop is called.
func startNeighbor(pl e2e.PreviewLab) (stop func()) {
	pl.CLI(1, "stack", "deploy", "--wait", "-c", pl.WriteFile("neighbor.yaml", `
services:
  web:
    image: python:3.11
    command: python -m http.server 8000
    deploy:
      labels: {shoal.http: "`+neighborSite+`=8000"}
`), "neighbor")
	pl.WaitPage(neighborSite, "200 OK")

	return keepVisiting(pl, neighborSite, func(page string) {
		if !strings.HasPrefix(page, "200") {
			pl.T.Errorf("the other stack answers %.200s", page)
		}
	})
}

// runStackCommand runs `shoal stack`, and returns its output together with its warnings.
func runStackCommand(pl e2e.PreviewLab, args ...string) string {
	pl.T.Helper()
	out, err := tryStackCommand(pl, args...)
	pl.Check(err)
	return out
}

func tryStackCommand(pl e2e.PreviewLab, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(pl.T.Context(), 10*time.Minute)
	defer cancel()

	cmd := pl.CommandWithToken(ctx, 1, "", append([]string{"stack"}, args...)...)
	cmd.Env = append(cmd.Env[:2], "SHOAL_HOST=unix://"+pl.Host(1).Socket)
	out, err := cmd.CombinedOutput()
	pl.T.Logf("$ shoal stack %s\n%s", strings.Join(args, " "), out)
	return string(out), err
}

// checkUnconfirmedRollbacks tries the ways in which a rollback with data must change nothing.
func checkUnconfirmedRollbacks(pl e2e.PreviewLab) {
	pl.CLI(1, "stack", "protect", "cafe")
	for flags, want := range map[string]string{
		"--yes":                                 "--allow data",
		"--allow data":                          "Continue? [y/N]",
		"--allow data --dry-run":                "> volume cafe_data: restore",
		"--allow data --yes --keep-volume typo": "needs no choice",
	} {
		out, err := tryStackCommand(pl, strings.Fields("rollback --with-data --to 2 "+flags+" cafe")...)
		hasWronglySucceeded := err == nil && !strings.Contains(flags, "--dry-run")
		if hasWronglySucceeded || !strings.Contains(out, want) {
			pl.T.Errorf("%s: got %q and the error %v, want %q", flags, out, err, want)
		}
	}
	pl.CLI(1, "stack", "unprotect", "cafe")
}

// keepVisiting passes a site's answers to check, until stop is called.
func keepVisiting(pl e2e.PreviewLab, site string, check func(page string)) (stop func()) {
	ctx, cancel := context.WithCancel(pl.T.Context())

	var visitor sync.WaitGroup
	visitor.Go(func() {
		for pace := time.Tick(200 * time.Millisecond); ctx.Err() == nil; <-pace {
			check(pl.Visit(site, ""))
		}
	})
	return func() {
		cancel()
		visitor.Wait()
	}
}

// timePlainCopy adds a file to the database's volume, and logs how long `cp -a` and `sync` take for the volume.
func timePlainCopy(pl e2e.PreviewLab, megabytes string) {
	run := func(script string) {
		cmd := exec.CommandContext(pl.T.Context(), "sh", "-ec", script)
		cmd.Dir = filepath.Join(pl.Host(1).Data, "engine", "volumes", "cafe_data")
		if out, err := cmd.CombinedOutput(); err != nil {
			pl.T.Logf("%s: %v: %s", script, err, out) // the database may delete a file meanwhile
		}
	}

	run(fmt.Sprintf("head -c %sM /dev/urandom >_data/ballast; sync -f .", megabytes))
	began := time.Now()
	run("cp -a _data plain; sync -f .")
	pl.T.Logf("cp -a and sync took %s", time.Since(began))
	run("rm -r plain")
}

// logRestart logs the steps of the downtime. The swap lies between the last "die" and the first "create".
func logRestart(pl e2e.PreviewLab, since time.Time) {
	events := pl.CLI(1, "events", "--since", fmt.Sprint(since.Unix()-1), "--until", "0s",
		"--filter", "type=container", "--format", "{{.TimeNano}} {{.Actor.Attributes.name}} {{.Action}}")
	for line := range strings.Lines(events) {
		var at int64
		var name, action string
		if _, err := fmt.Sscan(line, &at, &name, &action); err == nil && !strings.HasPrefix(action, "exec") {
			pl.T.Logf("%5.1f s: %.10s %s", time.Unix(0, at).Sub(since).Seconds(), name, action)
		}
	}
}
