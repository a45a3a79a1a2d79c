package lab_test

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

	"shoal.dev/shoal/test/testsize"
)

const neighborSite = "neighbor.example.test"

// TestUndoBadRelease takes the guestbook back after a migration that drops a column, while another stack fails no
// request. SHOAL_DATA_MB adds a file of that size to the database's volume, for the times in the log.
func TestUndoBadRelease(t *testing.T) {
	pl := newPreviewLab(t, 1)
	pl.waitPage(edgeSite, guestSecret)

	stopNeighbor := pl.startNeighbor()
	defer stopNeighbor()

	expect := func(what, got, want string) {
		t.Helper()
		if !strings.Contains(strings.Join(strings.Fields(got), " "), want) {
			t.Errorf("%s: got %q, want it to contain %q", what, got, want)
		}
	}

	pl.underGuests("a release with a checkpoint", func() {
		pl.timePlainCopy(strconv.Itoa(testsize.Megabytes(t, 1))) // under the same load as the checkpoint
		pl.commit("cafe", "Add a column", map[string]string{"migrations/2.sql": "alter table entries add mood text;"})
		expect("the deploy", pl.mustDeploy(""), "Checkpoint of cafe_data before the migration")
	})

	rows := pl.query("cafe", "select count(text) from entries")
	const losesText = "alter table entries drop text, add text text default 'lost';"
	pl.commit("cafe", "Drop a column", map[string]string{"migrations/3.sql": losesText})
	pl.mustDeploy("")
	pl.waitPage(edgeSite, "<li>lost")

	out := pl.runStackCommand("rollback", "--wait", "cafe")
	expect("the plain rollback", out, "the migration of revision 3 stays")
	expect("the plain rollback", out, "shoal stack rollback --with-data --to 2 cafe")
	expect("the history", pl.runStackCommand("history", "cafe"), "data of revision 2")
	pl.checkUnconfirmedRollbacks()
	pl.waitPage(edgeSite, "<li>lost")

	// The edge may hold every request until the stack is back, so the downtime shows only as a gap between answers.
	var longestGap time.Duration
	lastAnswer, gapBegan := time.Now(), time.Now()
	stopTiming := pl.keepVisiting(edgeSite+"/health", func(page string) {
		if !strings.HasPrefix(page, "200") {
			return
		}
		if gap := time.Since(lastAnswer); gap > longestGap {
			longestGap, gapBegan = gap, lastAnswer
		}
		lastAnswer = time.Now()
	})
	defer stopTiming()

	out = pl.runStackCommand("rollback", "--with-data", "--to", "2", "--yes", "cafe")
	expect("the rollback", out, "kept in cafe_data@1")
	pl.waitPage(edgeSite, "a release with a checkpoint")
	stopTiming()
	t.Logf("the stack was stopped for %s", longestGap)
	pl.logRestart(gapBegan)

	if got := pl.query("cafe", "select count(text) from entries"); got != rows {
		t.Errorf("the guestbook has %s entries, want %s", got, rows)
	}
	expect("the volumes", pl.shoal(1, "volume", "ls"), "cafe_data@1")

	// The restored data has never seen a migration of that name.
	pl.commit("cafe", "Drop the right column", map[string]string{"migrations/3.sql": "alter table entries drop mood;"})
	pl.mustDeploy("")
	expect("the migrations", pl.query("cafe", "select max(name) from migrations"), "3.sql")
	pl.waitPage(edgeSite, "200 OK")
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
	fl := newFollowLabOf(t, 2, 2)
	fl.needSoftware()
	pl := previewLab{fl, fl.enableEdge(1), filepath.Join(t.TempDir(), "blog")}
	stopNeighbor := pl.startNeighbor()
	defer stopNeighbor()

	b := &blog{edgeLab: pl.edge, dir: pl.dir, via: 1}
	b.check(os.CopyFS(b.dir, os.DirFS("../examples/wordpress")))
	b.write(".env", "SITE="+edgeSite)
	b.write("db_password.txt", "first")
	b.write("db_root_password.txt", "root")
	t.Cleanup(b.explainFailure)

	pl.mustDeploy("")
	b.author = startAuthor(b.edgeLab)
	b.waitForPosts()

	upgradedAt := time.Now()
	b.write("Dockerfile", badWordPress)
	b.write("upgrade.php", badWordPressUpgrade)
	const goesLive = `deploy: {labels: {shoal.ready.path: "off"}}`
	b.write("compose.override.yaml", "services: {web: {image: !reset null, build: ., "+goesLive+"}}")
	pl.mustDeploy("")
	pl.waitPage(edgeSite, "500 Internal Server Error")
	if column := b.query("show columns from wp_posts like 'post_title'"); column != "" {
		t.Fatalf("the upgrade has left the column %s", column)
	}
	b.mayLose(upgradedAt, time.Now())

	pl.runStackCommand("rollback", "--with-data", "--yes", "blog")
	liveAt := time.Now()
	if page := pl.visit(edgeSite, ""); !strings.HasPrefix(page, "200") {
		t.Errorf("the stack is live, but the site answers %.300s", page)
	}
	t.Logf("the first page took %s", time.Since(liveAt))
	b.checkData("rollback", upgradedAt)
	b.waitForCopies(1, "blog_data")
}

// startNeighbor deploys another stack, which must answer every request until stop is called.
func (pl previewLab) startNeighbor() (stop func()) {
	pl.shoal(1, "stack", "deploy", "--wait", "-c", pl.writeFile("neighbor.yaml", `
services:
  web:
    image: python:3.11
    command: python -m http.server 8000
    deploy:
      labels: {shoal.http: "`+neighborSite+`=8000"}
`), "neighbor")
	pl.waitPage(neighborSite, "200 OK")

	return pl.keepVisiting(neighborSite, func(page string) {
		if !strings.HasPrefix(page, "200") {
			pl.t.Errorf("the other stack answers %.200s", page)
		}
	})
}

// runStackCommand runs `shoal stack`, and returns its output together with its warnings.
func (pl previewLab) runStackCommand(args ...string) string {
	pl.t.Helper()
	out, err := pl.tryStackCommand(args...)
	pl.check(err)
	return out
}

func (pl previewLab) tryStackCommand(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(pl.t.Context(), 10*time.Minute)
	defer cancel()

	cmd := pl.commandWithToken(ctx, 1, "", append([]string{"stack"}, args...)...)
	cmd.Env = append(cmd.Env[:2], "SHOAL_HOST=unix://"+pl.Host(1).Socket)
	out, err := cmd.CombinedOutput()
	pl.t.Logf("$ shoal stack %s\n%s", strings.Join(args, " "), out)
	return string(out), err
}

// checkUnconfirmedRollbacks tries the ways in which a rollback with data must change nothing.
func (pl previewLab) checkUnconfirmedRollbacks() {
	pl.shoal(1, "stack", "protect", "cafe")
	for flags, want := range map[string]string{
		"--yes":                                 "--allow data",
		"--allow data":                          "Continue? [y/N]",
		"--allow data --dry-run":                "> volume cafe_data: restore",
		"--allow data --yes --keep-volume typo": "needs no choice",
	} {
		out, err := pl.tryStackCommand(strings.Fields("rollback --with-data --to 2 " + flags + " cafe")...)
		hasWronglySucceeded := err == nil && !strings.Contains(flags, "--dry-run")
		if hasWronglySucceeded || !strings.Contains(out, want) {
			pl.t.Errorf("%s: got %q and the error %v, want %q", flags, out, err, want)
		}
	}
	pl.shoal(1, "stack", "unprotect", "cafe")
}

// keepVisiting passes a site's answers to check, until stop is called.
func (pl previewLab) keepVisiting(site string, check func(page string)) (stop func()) {
	ctx, cancel := context.WithCancel(pl.t.Context())

	var visitor sync.WaitGroup
	visitor.Go(func() {
		for pace := time.Tick(200 * time.Millisecond); ctx.Err() == nil; <-pace {
			check(pl.visit(site, ""))
		}
	})
	return func() {
		cancel()
		visitor.Wait()
	}
}

// timePlainCopy adds a file to the database's volume, and logs how long `cp -a` and `sync` take for the volume.
func (pl previewLab) timePlainCopy(megabytes string) {
	run := func(script string) {
		cmd := exec.CommandContext(pl.t.Context(), "sh", "-ec", script)
		cmd.Dir = filepath.Join(pl.Host(1).Data, "engine", "volumes", "cafe_data")
		if out, err := cmd.CombinedOutput(); err != nil {
			pl.t.Logf("%s: %v: %s", script, err, out) // the database may delete a file meanwhile
		}
	}

	run(fmt.Sprintf("head -c %sM /dev/urandom >_data/ballast; sync -f .", megabytes))
	began := time.Now()
	run("cp -a _data plain; sync -f .")
	pl.t.Logf("cp -a and sync took %s", time.Since(began))
	run("rm -r plain")
}

// logRestart logs the steps of the downtime. The swap lies between the last "die" and the first "create".
func (pl previewLab) logRestart(since time.Time) {
	events := pl.shoal(1, "events", "--since", fmt.Sprint(since.Unix()-1), "--until", "0s",
		"--filter", "type=container", "--format", "{{.TimeNano}} {{.Actor.Attributes.name}} {{.Action}}")
	for line := range strings.Lines(events) {
		var at int64
		var name, action string
		if _, err := fmt.Sscan(line, &at, &name, &action); err == nil && !strings.HasPrefix(action, "exec") {
			pl.t.Logf("%5.1f s: %.10s %s", time.Unix(0, at).Sub(since).Seconds(), name, action)
		}
	}
}
