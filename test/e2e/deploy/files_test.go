package deploy_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// filesProject is a folder with testdata/files.yaml, which is deployed as the stack s.
type filesProject struct {
	*e2e.TestLab
	dir string
}

// TestFilesBesideComposeFile deploys each form of a relative bind with real software, under runc and crun.
func TestFilesBesideComposeFile(t *testing.T) {
	tl := e2e.NewLabWith(t, lab.Options{Nodes: 3, Runtimes: map[int]string{1: "runc", 2: "crun", 3: "crun"}})
	tl.NeedSoftware()
	tl.CreateSwarm(3, 1)

	p := newFilesProject(tl)
	p.deploy()
	p.waitForPage("/", "one")
	p.waitForPage("/below/robots.txt", "robots")
	p.wantQueryResult("-cselect count(*) from t", "1")
	if got := p.CLI(1, "exec", "s_empty.1", "ls", "/plugins"); got != "run" {
		t.Errorf("the empty folder has %q, want only the file that is mounted in it", got)
	}
	p.checkCopies()

	before := p.listTasks()
	p.deploy()
	p.wantReplaced(before)

	// A lasting folder goes, and one file changes.
	p.Check(os.RemoveAll(filepath.Join(p.dir, "init")))
	p.write("html/index.html", "two")
	p.deploy()
	p.waitForPage("/", "two")
	p.wantReplaced(before, "web")

	before = p.listTasks()
	p.Check(errors.Join(p.StopDaemon(t.Context(), 2), p.Start(t.Context(), 2)))
	p.WaitNodeStatus(1, 2, "Ready", time.Minute)
	p.wantReplaced(before)

	for n := 1; n <= 3; n++ {
		p.CLI(n, "system", "prune", "--all", "--force")
	}
	p.CLI(1, "stack", "rollback", "s")
	p.waitForPage("/", "one")

	p.CLI(1, "service", "update", "--quiet", "--force", "s_app")
	p.checkCopies()

	// The database outlasts the stack, and this computer's does not replace it.
	p.CLI(1, "stack", "rm", "--detach=false", "s")
	p.write("data/PG_VERSION", "local")
	p.WantRefusal(1, []string{"./data/PG_VERSION was made by a container"}, p.withFile("deploy", "-p", "s")...)
	p.CLI(1, p.withFile("files ignore", "-p", "s", filepath.Join(p.dir, "data"))...)
	p.deploy()
	p.wantQueryResult("-cselect count(*) from t", "1")
}

// TestSharedFolder has the user of a built image write to a folder that another service serves.
func TestSharedFolder(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)

	p := filesProject{tl, t.TempDir()}
	p.write("compose.yaml", `services:
  base: {build: base, command: "true"}
  css: {build: ., init: true, command: sleep 600, volumes: [./pub:/pub, ./own:/own, ./data:/data]}
  web: {image: busybox, init: true, command: httpd -f -h /www, volumes: [./pub:/www:ro], ports: ["8080:80"]}
  setup: {image: busybox, command: sh -c 'sleep 8; echo set up', profiles: [setup]}
`)
	p.write("base/Dockerfile", "FROM busybox\nRUN echo app:x:7:8::/:/bin/sh >>/etc/passwd\nUSER app")
	p.write("Dockerfile", "FROM s-base\nCOPY static /static")
	p.write("static/below/f", "")
	p.write("pub/index.html", "one")
	p.write("own/f", "")
	p.Check(exec.Command("sh", "-c", `cd "$0" && git init --quiet && git add pub own`, p.dir).Run())
	compose := func(args ...string) string {
		return p.CLI(1, append([]string{"compose", "-p", "s", "-f", filepath.Join(p.dir, "compose.yaml")}, args...)...)
	}

	compose("run", "css", "sh", "-ec", "printf red >/pub/app.css; touch /own/f /data/f")
	p.deploy()
	p.waitForPage("/app.css", "red")

	p.write("pub/index.html", "two")
	p.Check(os.Chmod(filepath.Join(p.dir, "static/below"), 0o755))
	p.deploy()
	p.waitForPage("/", "two")
	compose("exec", "css", "ls", "/static/below")

	p.CLI(1, "stack", "rollback", "s")
	p.waitForPage("/", "one")
	p.waitForPage("/app.css", "red")

	for run := 1; run <= 2; run++ {
		if got := compose("up", "setup"); strings.Count(got, "set up") != run {
			t.Errorf("up setup printed %s, want the output of %d runs", got, run)
		}
	}
}

func newFilesProject(tl *e2e.TestLab) filesProject {
	p := filesProject{tl, tl.T.TempDir()}
	file, err := os.ReadFile(filepath.Join(tl.Root, "test/e2e/deploy/testdata/files.yaml"))
	tl.Check(err)

	p.write("compose.yaml", string(file))
	p.write("nginx.conf", "events {} http { server { root /www; } }")
	p.write("html/index.html", "one")
	p.write("conf/app.conf", "")
	p.write("robots.txt", "robots")
	p.write("init/1.sql", "create table t(); insert into t default values;")
	p.write("src/run", "#!/bin/sh\necho runs")
	p.write("src/\xff", "")
	p.write("src/debug.log", "")
	p.write(".gitignore", "*.log")
	tl.Check(os.Chmod(filepath.Join(p.dir, "src/run"), 0o700))

	git := exec.Command("sh", "-c", "git init --quiet && git add init src")
	git.Dir = p.dir
	tl.Check(git.Run())
	return p
}

func (p filesProject) write(name, text string) {
	file := filepath.Join(p.dir, name)
	p.Check(os.MkdirAll(filepath.Dir(file), 0o700))
	p.Check(os.WriteFile(file, []byte(text), 0o600))
}

func (p filesProject) deploy() {
	p.T.Log(p.CLI(1, p.withFile("deploy", "-p", "s", "--skip-untracked")...))
}

// listTasks returns the sorted IDs of each service's running tasks.
func (p filesProject) listTasks() map[string][]string {
	all := map[string][]string{}
	for service, count := range map[string]int{"web": 3, "db": 1, "app": 3} {
		for _, task := range p.WaitRunning(1, "s_"+service, count, time.Minute) {
			all[service] = append(all[service], task.ID)
		}
		slices.Sort(all[service])
	}
	return all
}

func (p filesProject) wantReplaced(before map[string][]string, services ...string) {
	p.T.Helper()
	for service, ids := range p.listTasks() {
		if want := slices.Contains(services, service); slices.Equal(ids, before[service]) == want {
			p.T.Errorf("%s had the tasks %v and has %v; want new ones: %t", service, before[service], ids, want)
		}
	}
}

func (p filesProject) waitForPage(path, want string) {
	p.WaitFor(time.Minute, "nginx serves "+want, func(context.Context) error {
		resp, err := lab.HTTPClient(lab.ClientNamespace, 3*time.Second).Get("http://" + p.Host(1).Addr + ":8080" + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		if page, _ := io.ReadAll(resp.Body); string(page) != want {
			return fmt.Errorf("the page is %.80q", page)
		}
		return nil
	})
}

// wantQueryResult runs psql as the database's user, once the server is up.
func (p filesProject) wantQueryResult(option, want string) {
	p.T.Helper()
	p.WaitFor(time.Minute, "PostgreSQL is up", func(context.Context) error {
		_, err := p.TryCLI(1, "exec", "s_db.1", "pg_isready", "-h", "127.0.0.1")
		return err
	})

	if got := p.CLI(1, "exec", "--user", "postgres", "s_db.1", "psql", "-qAt", option); got != want {
		p.T.Errorf("psql %s: got %q, want %q", option, got, want)
	}
}

// checkCopies looks at the mounts of a new task on each node, and writes to them.
func (p filesProject) checkCopies() {
	p.T.Helper()
	const script = `exec 2>&1; stat -c '%n %a %u:%g' /home /home/*; /conf/run; touch /home/.new /conf/new; true`
	want := "/home 755 7:8\n/home/run 755 7:8\n/home/\xff 644 7:8\nruns\ntouch: /conf/new: Read-only file system"

	for n := 1; n <= 3; n++ {
		if got := p.CLI(n, "exec", p.CLI(n, "ps", "-qf", "name=s_app"), "sh", "-c", script); got != want {
			p.T.Errorf("on node%d:\n%s\nwant:\n%s", n, got, want)
		}

		web := p.CLI(n, "ps", "-qf", "name=s_web")
		_, err := p.TryCLI(n, "exec", web, "sh", "-c", "echo >>/etc/nginx/nginx.conf")
		if err != nil {
			p.T.Errorf("on node%d, a write to an untracked file: got %v, want it to work", n, err)
		}
	}
}
