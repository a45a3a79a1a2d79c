package volume_test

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
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// TestWordPress lives with examples/wordpress on three managers, while a writer posts to it and counts the posts that
// were confirmed. At full size, the events repeat.
func TestWordPress(t *testing.T) {
	rounds := testsize.Choose(1, 3)
	b := newBlog(t)
	for b.Round = range rounds {
		for _, event := range []struct {
			name   string
			happen func()
		}{
			{"update", func() { update(b) }},
			{"failed update", func() { failToUpdate(b) }},
			{"rotation", func() { rotatePassword(b) }},
			{"scaling", func() { scaleUpAndDown(b) }},
			{"drain", func() { drain(b) }},
			{"power cut", func() { cutPower(b) }},
			{"restore", func() { restore(b) }},
		} {
			begin := time.Now()
			event.happen()
			checkData(b, event.name, begin)
		}
	}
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

func newBlog(t *testing.T) *e2e.Blog {
	tl := e2e.NewLab(t, 3)
	tl.NeedSoftware()
	tl.CreateSwarm(3, 3)

	b := &e2e.Blog{EdgeLab: tl.EnableEdge(1), WorkDir: t.TempDir(), Via: 1}
	b.Check(os.CopyFS(b.WorkDir, os.DirFS(filepath.Join(b.Root, "examples/wordpress"))))
	write(b, ".env", "SITE="+e2e.EdgeSite)
	write(b, "db_password.txt", "first")
	write(b, "db_root_password.txt", "root")
	write(b, "override.yaml", fmt.Sprintf(blogOverride, 0, "mariadbd"))
	t.Cleanup(func() { explainFailure(b) })

	b.Check(b.Deploy())
	b.SetUpBackups()
	b.Author = e2e.StartAuthor(b.EdgeLab)
	return b
}

func explainFailure(b *e2e.Blog) {
	if !b.T.Failed() {
		return
	}

	for _, command := range []string{"volume ls --swarm", "stack ps --no-trunc blog", "stack logs --tail 15 blog"} {
		b.T.Log(b.Shoal(context.Background(), b.Via, strings.Fields(command)...))
	}
}

func write(b *e2e.Blog, file, text string) {
	b.Check(os.WriteFile(filepath.Join(b.WorkDir, file), []byte(text+"\n"), 0o600))
}

func query(b *e2e.Blog, sql string) string {
	b.T.Helper()
	return b.Run("exec", "blog_db.1", "mariadb", "-proot", "-Ne", sql, "wordpress")
}

// task returns the only task of a service, and the number of its host.
func task(b *e2e.Blog, service string) (task lab.Task, host int) {
	b.T.Helper()
	task = b.WaitRunning(b.Via, service, 1, 3*time.Minute)[0]
	_, err := fmt.Sscanf(task.Node, "node%d", &host)
	b.Check(err)
	return task, host
}

// checkData waits until the site takes posts again. It must then have the upload and every confirmed post.
func checkData(b *e2e.Blog, event string, begin time.Time) {
	b.T.Helper()
	confirmed := b.WaitForPosts()
	stored := map[string]bool{}
	for title := range strings.FieldsSeq(query(b, "select post_title from wp_posts")) {
		stored[title] = true
	}

	lost := 0
	for _, p := range confirmed {
		if stored[p.Title] {
			continue
		}
		if !forget(b.Author, p) {
			b.T.Fatalf("the %s has lost %s, which was under way from %s to %s; it may lose only those from %s to %s",
				event, p.Title, p.Sent.Sub(begin), p.At.Sub(begin), b.UnsafeFrom.Sub(begin), b.UnsafeUntil.Sub(begin))
		}
		lost++
	}

	b.CheckUpload()
	b.T.Logf("%s: took %s; %d of %d posts lost; the longest pause was %s", event,
		time.Since(begin).Round(time.Second), lost, len(confirmed), e2e.LongestPause(confirmed, begin))
}

func update(b *e2e.Blog) {
	old, _ := task(b, "blog_db")
	write(b, "override.yaml", fmt.Sprintf(blogOverride, b.Round+1, "mariadbd"))
	b.Check(b.Deploy())

	if now, _ := task(b, "blog_db"); now.ID == old.ID {
		b.T.Fatalf("the update has left the task %s", old.ID)
	}

	// A second MariaDB on the volume would have said so.
	if log := b.ReadLog(b.Via, "blog_db"); strings.Contains(log, "Can't lock") {
		b.T.Fatalf("two databases have met on one volume:\n%s", log)
	}
}

func failToUpdate(b *e2e.Blog) {
	write(b, "override.yaml", fmt.Sprintf(blogOverride, b.Round+1, "--no-such-option"))
	if err := b.Deploy(); !strings.Contains(fmt.Sprint(err), "roll") {
		b.T.Fatalf("the deploy of a database that cannot start returned %v, want a rollback", err)
	}

	write(b, "override.yaml", fmt.Sprintf(blogOverride, b.Round+1, "mariadbd"))
	b.Check(b.Deploy())
}

func rotatePassword(b *e2e.Blog) {
	password := fmt.Sprint("rotated-", b.Round)
	write(b, "new.txt", password)
	query(b, "alter user wordpress identified by '"+password+"'")
	b.Run("secret", "rotate", "blog_db_password", filepath.Join(b.WorkDir, "new.txt"))

	if err := b.Deploy(); !strings.Contains(fmt.Sprint(err), "blog_db_password") {
		b.T.Fatalf("the deploy of a file with the retired password returned %v, want a refusal", err)
	}

	write(b, "db_password.txt", password)
	b.Check(b.Deploy())
}

var unusedUploads = regexp.MustCompile(`(?m)^blog_html +\S+ +(node\d) +- `)

// scaleUpAndDown scales down while the replica that has the upload is restarting.
func scaleUpAndDown(b *e2e.Blog) {
	b.Run("service", "scale", "blog_web=3")
	b.Run("exec", "--detach", "blog_web.1", "bash", "-c", "kill 1")
	b.Run("service", "scale", "blog_web=1")

	if task, _ := task(b, "blog_web"); task.Name != "blog_web.1" {
		b.T.Fatalf("%s is left, want blog_web.1", task.Name)
	}

	// What the other replicas have left would be in the way of the first one's moves and recoveries.
	for _, left := range unusedUploads.FindAllStringSubmatch(b.Run("volume", "ls", "--swarm"), -1) {
		b.Run("volume", "forget", "--yes", left[1]+":blog_html")
	}
}

func drain(b *e2e.Blog) {
	task, host := task(b, "blog_db")
	b.Run("node", "update", "--availability", "drain", task.Node)
	useOtherThan(b, host)

	for _, service := range []string{"blog_db", "blog_web"} {
		b.WaitRunning(b.Via, service, 1, 3*time.Minute, host)
	}
	b.Run("node", "update", "--availability", "active", task.Node)
}

func useOtherThan(b *e2e.Blog, host int) {
	b.Via = host%3 + 1
	b.EnterAt(b.Via)
}

func cutPower(b *e2e.Blog) {
	_, host := task(b, "blog_db")
	_, webHost := task(b, "blog_web")
	useOtherThan(b, host)

	copied := waitForCopies(b.TestLab, b.Via, "blog_data", "blog_dump", "blog_html")
	b.Check(b.Kill(b.T.Context(), host))
	mayLose(b.Author, copied, time.Now())
	b.WaitNodeStatus(b.Via, host, "Down", time.Minute)

	b.Run("volume", "recover", "--yes", "blog_data")
	if webHost == host {
		b.Run("volume", "recover", "--yes", "blog_html")
	}

	b.WaitForPosts()
	b.Check(b.Start(b.T.Context(), host))
	b.WaitNodeStatus(b.Via, host, "Ready", time.Minute)
}

// restore loses the posts and the upload by a slip, and gets them back as the example's README says.
func restore(b *e2e.Blog) {
	dumped := time.Now()
	dump, html := b.BackUp("blog_dump"), b.BackUp("blog_html")

	query(b, "drop table wp_posts")
	b.Run("exec", "blog_web.1", "rm", "-r", "wp-content/uploads")
	mayLose(b.Author, dumped, time.Now())

	task, host := task(b, "blog_db")
	old := fmt.Sprint("old-dump-", b.Round)
	b.Run("volume", "restore", "--yes", "--id", dump, "--to", task.Node, old)
	b.Run("service", "scale", "blog_web=0")

	load := b.Command(b.T.Context(), host, "bash", "-o", "pipefail", "-c", "bin/shoal run --rm -v "+old+
		":/dump busybox cat /dump/wordpress.sql | bin/shoal exec -i blog_db.1 mariadb -proot")
	load.Env = append(os.Environ(), "DOCKER_HOST=unix://"+b.Host(host).Socket)
	if out, err := load.CombinedOutput(); err != nil {
		b.T.Fatalf("loading the dump: %v: %s", err, out)
	}

	b.Run("service", "scale", "blog_web=1")
	b.Run("volume", "restore", "--yes", "--id", html, "blog_html")
}
