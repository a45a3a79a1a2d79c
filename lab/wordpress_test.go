package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/testsize"
)

// TestWordPress lives with examples/wordpress on three managers, while a writer posts to it and counts the posts that
// were confirmed. At full size, the events repeat.
func TestWordPress(t *testing.T) {
	rounds := testsize.Choose(1, 3)
	b := newBlog(t)
	for b.round = range rounds {
		for _, event := range []struct {
			name   string
			happen func()
		}{
			{"update", b.update},
			{"failed update", b.failToUpdate},
			{"rotation", b.rotatePassword},
			{"scaling", b.scaleUpAndDown},
			{"drain", b.drain},
			{"power cut", b.cutPower},
			{"restore", b.restore},
		} {
			begin := time.Now()
			event.happen()
			b.checkData(event.name, begin)
		}
	}
}

// blog is the stack of examples/wordpress.
type blog struct {
	edgeLab
	*author
	dir   string // a copy of the example
	via   int    // the manager that gets the commands and the requests
	round int
}

// blogOverride is the test's second Compose file. Its start-first is the order that destroys a database in Swarm.
const blogOverride = `
x-deploy: &deploy
  update_config: {order: start-first, monitor: 2s, failure_action: rollback}
  restart_policy: {delay: 0s}
services:
  web: {deploy: *deploy, environment: {VERSION: "%[1]d"}}
  db: {deploy: *deploy, environment: {VERSION: "%[1]d"}, command: [%[2]s]}
volumes:
  html: {labels: {shoal.every: 10s}}
  data: {labels: {shoal.every: 5s}}
  dump: {labels: {shoal.every: 5s}}
`

func newBlog(t *testing.T) *blog {
	tl := newTestLab(t, 3)
	tl.needSoftware()
	tl.createSwarm(3, 3)

	b := &blog{edgeLab: tl.enableEdge(1), dir: t.TempDir(), via: 1}
	b.check(os.CopyFS(b.dir, os.DirFS(filepath.Join(b.Root, "examples/wordpress"))))
	b.write(".env", "SITE="+edgeSite)
	b.write("db_password.txt", "first")
	b.write("db_root_password.txt", "root")
	b.write("override.yaml", fmt.Sprintf(blogOverride, 0, "mariadbd"))
	t.Cleanup(b.explainFailure)

	b.check(b.deploy())
	b.setUpBackups()
	b.author = startAuthor(b.edgeLab)
	return b
}

// setUpBackups does the admin's part of the example's README.
func (b *blog) setUpBackups() {
	b.run("backup", "create", "offsite", filepath.Join(b.dir, "backups"))
	b.run("volume", "update", "--backup", "offsite", "--keep", "7d,4w,12m", "blog_html")
	b.run("volume", "update", "--backup", "offsite", "--keep", "7d,4w,12m", "blog_dump", "--before",
		`mariadb-dump -p"$(cat /run/secrets/db_root_password)" `+
			"--single-transaction --databases wordpress -r /dump/wordpress.sql")
}

func (b *blog) explainFailure() {
	if !b.t.Failed() {
		return
	}

	for _, command := range []string{"volume ls --swarm", "stack ps --no-trunc blog", "stack logs --tail 15 blog"} {
		b.t.Log(b.Shoal(context.Background(), b.via, strings.Fields(command)...))
	}
}

func (b *blog) write(file, text string) {
	b.check(os.WriteFile(filepath.Join(b.dir, file), []byte(text+"\n"), 0o600))
}

// try runs a command that may wait for a database's start.
func (b *blog) try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(b.t.Context(), 5*time.Minute)
	defer cancel()
	return b.Shoal(ctx, b.via, args...)
}

func (b *blog) run(args ...string) string {
	b.t.Helper()
	out, err := b.try(args...)
	b.check(err)
	return out
}

func (b *blog) deploy() error {
	_, err := b.try("stack", "deploy", "--wait", "-c", filepath.Join(b.dir, "compose.yaml"),
		"-c", filepath.Join(b.dir, "override.yaml"), "blog")
	return err
}

func (b *blog) query(sql string) string {
	b.t.Helper()
	return b.run("exec", "blog_db.1", "mariadb", "-proot", "-Ne", sql, "wordpress")
}

// task returns the only task of a service, and the number of its host.
func (b *blog) task(service string) (task lab.Task, host int) {
	b.t.Helper()
	task = b.waitRunning(b.via, service, 1, 3*time.Minute)[0]
	_, err := fmt.Sscanf(task.Node, "node%d", &host)
	b.check(err)
	return task, host
}

// checkData waits until the site takes posts again. It must then have the upload and every confirmed post.
func (b *blog) checkData(event string, begin time.Time) {
	b.t.Helper()
	confirmed := b.waitForPosts()
	stored := map[string]bool{}
	for title := range strings.FieldsSeq(b.query("select post_title from wp_posts")) {
		stored[title] = true
	}

	lost := 0
	for _, p := range confirmed {
		if stored[p.title] {
			continue
		}
		if !b.forget(p) {
			b.t.Fatalf("the %s has lost %s, which was under way from %s to %s; it may lose only those from %s to %s",
				event, p.title, p.sent.Sub(begin), p.at.Sub(begin), b.unsafeFrom.Sub(begin), b.unsafeUntil.Sub(begin))
		}
		lost++
	}

	b.checkUpload()
	b.t.Logf("%s: took %s; %d of %d posts lost; the longest pause was %s", event,
		time.Since(begin).Round(time.Second), lost, len(confirmed), longestPause(confirmed, begin))
}

func (b *blog) update() {
	old, _ := b.task("blog_db")
	b.write("override.yaml", fmt.Sprintf(blogOverride, b.round+1, "mariadbd"))
	b.check(b.deploy())

	if now, _ := b.task("blog_db"); now.ID == old.ID {
		b.t.Fatalf("the update has left the task %s", old.ID)
	}

	// A second MariaDB on the volume would have said so.
	if log := b.readLog(b.via, "blog_db"); strings.Contains(log, "Can't lock") {
		b.t.Fatalf("two databases have met on one volume:\n%s", log)
	}
}

func (b *blog) failToUpdate() {
	b.write("override.yaml", fmt.Sprintf(blogOverride, b.round+1, "--no-such-option"))
	if err := b.deploy(); !strings.Contains(fmt.Sprint(err), "roll") {
		b.t.Fatalf("the deploy of a database that cannot start returned %v, want a rollback", err)
	}

	b.write("override.yaml", fmt.Sprintf(blogOverride, b.round+1, "mariadbd"))
	b.check(b.deploy())
}

func (b *blog) rotatePassword() {
	password := fmt.Sprint("rotated-", b.round)
	b.write("new.txt", password)
	b.query("alter user wordpress identified by '" + password + "'")
	b.run("secret", "rotate", "blog_db_password", filepath.Join(b.dir, "new.txt"))

	if err := b.deploy(); !strings.Contains(fmt.Sprint(err), "blog_db_password") {
		b.t.Fatalf("the deploy of a file with the retired password returned %v, want a refusal", err)
	}

	b.write("db_password.txt", password)
	b.check(b.deploy())
}

var unusedUploads = regexp.MustCompile(`(?m)^blog_html +\S+ +(node\d) +- `)

// scaleUpAndDown scales down while the replica that has the upload is restarting.
func (b *blog) scaleUpAndDown() {
	b.run("service", "scale", "blog_web=3")
	b.run("exec", "--detach", "blog_web.1", "bash", "-c", "kill 1")
	b.run("service", "scale", "blog_web=1")

	if task, _ := b.task("blog_web"); task.Name != "blog_web.1" {
		b.t.Fatalf("%s is left, want blog_web.1", task.Name)
	}

	// What the other replicas have left would be in the way of the first one's moves and recoveries.
	for _, left := range unusedUploads.FindAllStringSubmatch(b.run("volume", "ls", "--swarm"), -1) {
		b.run("volume", "forget", "--yes", left[1]+":blog_html")
	}
}

func (b *blog) drain() {
	task, host := b.task("blog_db")
	b.run("node", "update", "--availability", "drain", task.Node)
	b.useOtherThan(host)

	for _, service := range []string{"blog_db", "blog_web"} {
		b.waitRunning(b.via, service, 1, 3*time.Minute, host)
	}
	b.run("node", "update", "--availability", "active", task.Node)
}

func (b *blog) useOtherThan(host int) {
	b.via = host%3 + 1
	b.enterAt(b.via)
}

func (b *blog) cutPower() {
	_, host := b.task("blog_db")
	_, webHost := b.task("blog_web")
	b.useOtherThan(host)

	copied := b.waitForCopies(b.via, "blog_data", "blog_dump", "blog_html")
	b.check(b.Kill(b.t.Context(), host))
	b.mayLose(copied, time.Now())
	b.waitNodeStatus(b.via, host, "Down", time.Minute)

	b.run("volume", "recover", "--yes", "blog_data")
	if webHost == host {
		b.run("volume", "recover", "--yes", "blog_html")
	}

	b.waitForPosts()
	b.check(b.Start(b.t.Context(), host))
	b.waitNodeStatus(b.via, host, "Ready", time.Minute)
}

var backupID = regexp.MustCompile(`Backup ([0-9a-f]{8,}) `)

// backUp makes a backup and returns its ID.
func (b *blog) backUp(volume string) string {
	out := b.run("volume", "backup", volume)
	id := backupID.FindStringSubmatch(out)
	if id == nil {
		b.t.Fatalf("volume backup has named no backup: %s", out)
	}
	return id[1]
}

// restore loses the posts and the upload by a slip, and gets them back as the example's README says.
func (b *blog) restore() {
	dumped := time.Now()
	dump, html := b.backUp("blog_dump"), b.backUp("blog_html")

	b.query("drop table wp_posts")
	b.run("exec", "blog_web.1", "rm", "-r", "wp-content/uploads")
	b.mayLose(dumped, time.Now())

	task, host := b.task("blog_db")
	old := fmt.Sprint("old-dump-", b.round)
	b.run("volume", "restore", "--yes", "--id", dump, "--to", task.Node, old)
	b.run("service", "scale", "blog_web=0")

	load := b.Command(b.t.Context(), host, "bash", "-o", "pipefail", "-c", "bin/shoal run --rm -v "+old+
		":/dump busybox cat /dump/wordpress.sql | bin/shoal exec -i blog_db.1 mariadb -proot")
	load.Env = append(os.Environ(), "DOCKER_HOST=unix://"+b.Host(host).Socket)
	if out, err := load.CombinedOutput(); err != nil {
		b.t.Fatalf("loading the dump: %v: %s", err, out)
	}

	b.run("service", "scale", "blog_web=1")
	b.run("volume", "restore", "--yes", "--id", html, "blog_html")
}
