package deploy_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// notesService has a writable file, a writable folder and a path that begins empty. It crashes if code/main says so.
const notesService = `services:
  web:
    image: busybox
    init: true
    command: sh -c '! grep -q crash /code/main && exec sleep 1000'
    volumes: [./app.ini:/app.ini, ./code:/code, ./data:/data]
    deploy: {update_config: {monitor: 1s}, placement: {constraints: [node.role == worker]}}
`

func newNotesProject(tl *e2e.TestLab) filesProject {
	p := filesProject{tl, filepath.Join(tl.T.TempDir(), "s")}
	p.write("compose.yaml", notesService)
	p.write("app.ini", "default\n")
	p.write("code/main", "one\n")
	p.write(".gitignore", "*.db\n")
	p.Check(exec.Command("sh", "-c", `cd "$0" && git init --quiet && git add .`, p.dir).Run())
	return p
}

// withFile returns the arguments of a command for the project's Compose file. verb may have several words.
func (p filesProject) withFile(verb string, args ...string) []string {
	return append(append(strings.Fields(verb), "-f", filepath.Join(p.dir, "compose.yaml")), args...)
}

func (p filesProject) runInWeb(script string) string {
	p.T.Helper()
	p.WaitRunning(1, "s_web", 1, time.Minute)
	return p.CLI(1, "exec", "s_web.1", "sh", "-ec", script)
}

func (p filesProject) wantInWeb(when, files, want string) {
	p.T.Helper()
	if got := strings.Join(strings.Fields(p.runInWeb("cat "+files)), " "); got != want {
		p.T.Errorf("%s, %s has %q, want %q", when, files, got, want)
	}
}

// TestLastingFolders settles conflicts as an operator, with the folder on a worker.
func TestLastingFolders(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)
	token, viewer := tl.CreateToken(1, "ci", "operator:s"), tl.CreateToken(1, "screen", "viewer:s")
	t.Setenv("XDG_CACHE_HOME", t.TempDir())

	p := newNotesProject(tl)
	run := func(token, verb string, args ...string) (string, error) {
		cmd := tl.CommandWithToken(t.Context(), 1, token, p.withFile(verb, args...)...)
		cmd.Dir, cmd.Env = p.dir, append(cmd.Env, "XDG_CACHE_HOME="+os.Getenv("XDG_CACHE_HOME"))
		out, err := cmd.CombinedOutput()
		return strings.Join(strings.Fields(string(out)), " "), err
	}
	want := func(succeeds bool, text, verb string, args ...string) {
		t.Helper()
		if out, err := run(token, verb, args...); (err == nil) != succeeds || !strings.Contains(out, text) {
			t.Fatalf("%s %s: got %v and %q, want success: %t, and %q", verb, args, err, out, succeeds, text)
		}
	}

	p.write("code/app.db", "rows\n")
	want(false, "--skip-untracked", "deploy")
	want(true, "./data is new and empty", "deploy", "--allow", "untracked")
	p.runInWeb("echo installed >/app.ini; echo more >>/code/app.db; echo upload >/data/a")

	p.write("code/main", "two\n")
	p.write("code/app.db", "laptop\n")
	p.write("app.ini", "mine\n")
	want(false, "./app.ini was changed by a container ./code/app.db was changed by a container", "deploy")
	want(true, "Changed here, for the next deploy: changed ./code/main", "files status")
	if out, err := run(viewer, "files pull", "--yes"); err == nil {
		t.Errorf("a viewer has pulled: %s", out)
	}

	want(true, "", "files ignore", "code/app.db")
	want(false, "overwrites your changes to ./app.ini", "files pull", "app.ini")
	want(true, "changed ./app.ini", "files pull", "--yes", "app.ini")
	p.Check(exec.Command("sh", "-c", `echo closed >>"$0"/app.ini`, p.dir).Run())
	want(false, "./app.ini was changed by a container", "deploy")
	want(true, "changed ./app.ini", "files push", "app.ini")
	want(true, "is live", "deploy")
	p.wantInWeb("after the pull", "/app.ini /code/* /data/a", "installed closed rows more two upload")

	// Neither a restart nor a reload applies an edit.
	p.write("code/main", "unsent\n")
	want(false, "./code", "compose", "restart")
	want(true, "A signal does not apply the folder", "compose", "kill", "-s", "WINCH")

	// A failed release takes its own file back, and none of the container's.
	p.write("code/main", "crash\n")
	want(false, "", "deploy")
	p.wantInWeb("after the rollback", "/app.ini /code/*", "installed closed rows more two")

	p.runInWeb("echo edited >/code/main")
	p.write("code/main", "three\n")
	want(true, "set aside", "files push")
	p.wantInWeb("after the push", "/code/main", "three")
	want(true, "is live", "deploy")
	want(true, "", "files pull", "--replaced", "--yes", "code/main")
	if got, _ := os.ReadFile(filepath.Join(p.dir, "code/main")); string(got) != "edited\n" {
		t.Errorf("the replaced file has %q, want edited", got)
	}

	// To stash a pulled file undoes no write. Only a push does.
	p.write("code/main", "three\n")
	p.runInWeb("echo edited >/code/main")
	want(true, "", "files pull", "code/main")
	p.write("code/main", "three\n")
	want(true, "", "deploy")
	p.wantInWeb("after the stash", "/code/main", "edited")
	want(true, "changed ./code/main", "files push", "code/main")

	// What a pull has written is no edit, also once a container has taken it back.
	p.runInWeb("echo edited >/code/main; echo new >/data/b")
	want(true, "", "files pull", "code/main", "data")
	p.runInWeb("echo three >/code/main; rm /data/b")
	want(true, "", "compose", "restart")
	want(true, "is live", "deploy")
	p.wantInWeb("after a pull", "/code/main /data/*", "three upload")
	want(true, "", "files pull", "code/main", "data")

	// Two histories of a folder are not mixed.
	p.runInWeb("cd /data; echo trial | tee table log index")
	p.write("data/table", "real\n")
	p.write("data/log", "real\n")
	want(false, "compose.yaml data To leave", "deploy")
	want(false, "./data/index", "files push", "data")
	want(true, "deleted ./data/index", "files push", "--yes", "data")
	p.wantInWeb("after the push of a folder", "/data/*", "upload real real")
	if got := strings.Fields(p.runInWeb("ls -A /data")); len(got) != 3 {
		t.Errorf("the mount shows %q, want none of Shoal's files", got)
	}

	p.runInWeb("echo again >>/app.ini")
	p.write("compose.yaml", strings.Replace(notesService, ":/app.ini", ":/app.ini:ro", 1))
	want(true, "./app.ini stays in the volume", "deploy")
	p.wantInWeb("when it is read-only", "/app.ini", "installed closed again")

	// The record moves with the files, and the answers outlast the stack.
	other := "node2"
	if strings.Contains(p.CLI(1, "service", "ps", "--filter", "desired-state=running", "s_web"), other) {
		other = "node3"
	}
	p.CLI(1, "volume", "move", "s_files-data", other)
	p.CLI(1, "stack", "rm", "--detach=false", "s")
	p.write("compose.yaml", notesService+"  added: {image: busybox, init: true, command: sleep 1000}\n")
	p.write("code/main", "four\n")
	p.Check(os.Rename(p.dir, p.dir+"2"))
	p.dir += "2"
	p.WantRefusal(1, []string{"add -p s"}, p.withFile("deploy", "--skip-untracked")...)
	want(true, "./data has data", "deploy", "-p", "s")
	p.wantInWeb("after the move", "/app.ini /code/* /data/a", "installed closed again rows more four upload")

	// To forget -p later starts no empty stack either.
	p.CLI(1, p.withFile("deploy", "-p", "s")...)
	p.WantRefusal(1, []string{"add -p s"}, p.withFile("deploy", "--skip-untracked")...)
}

func TestALargeFolderGoesStraightToItsNode(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)

	p := newNotesProject(tl)
	p.write("data/small", "one\n")
	p.write("data/large", "")
	p.Check(os.Truncate(filepath.Join(p.dir, "data/large"), 501e6))
	p.deploy()
	p.wantInWeb("after the import", "/data/small", "one")

	p.write("data/small", "two\n")
	p.deploy()
	p.wantInWeb("after a change", "/data/small", "two")

	p.CLI(1, "stack", "rollback", "--wait", "--allow", "data", "s")
	p.wantInWeb("after the rollback", "/data/small", "one")
	if got := p.runInWeb("stat -c %s /data/large; ls /.shoal/s_files-data"); got != "501000000" {
		t.Errorf("got %q, want the file's size, and nothing in its image", got)
	}
}

func TestMountsInPlace(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)

	p := newNotesProject(tl)
	p.write("compose.yaml", strings.Replace(notesService, "node.role == worker", "node.platform.os == linux", 1))
	p.CLI(1, p.withFile("deploy", "--mounts", "bind")...)
	p.runInWeb("echo upload >/data/a")
	if got, _ := os.ReadFile(filepath.Join(p.dir, "data/a")); string(got) != "upload\n" {
		t.Errorf("the folder has %q, want the container's write", got)
	}

	p.write("code/main", "two\n")
	if got := p.CLI(1, p.withFile("deploy")...); !strings.Contains(got, "Nothing has changed") {
		t.Errorf("the next deploy printed %q, want no change", got)
	}
	p.wantInWeb("after an edit", "/code/main", "two")

	other := newNotesProject(tl)
	p.WantRefusal(1, []string{p.dir}, other.withFile("deploy")...)

	p.CLI(1, p.withFile("deploy", "--mounts", "upload")...)
	p.wantInWeb("in a volume", "/code/main /data/a", "two upload")
}

// TestUpgradeKeepsWritableCopies has the release before give a task its own copies, which it would lose at an update.
func TestUpgradeKeepsWritableCopies(t *testing.T) {
	for _, isStopped := range []bool{false, true} {
		t.Run(map[bool]string{false: "running", true: "stopped"}[isStopped], func(t *testing.T) {
			m := e2e.NewPreviousLab(t, lab.Options{Nodes: 3})
			m.CreateSwarm(3, 1)

			p := newNotesProject(m.TestLab)
			p.write("Dockerfile", "FROM busybox")
			p.write("compose.yaml", strings.NewReplacer("image: busybox", "build: .", "./code:/code", ".:/app",
				"/code/",
				"/app/code/").Replace(notesService))
			m.RunClient(m.Old, 1, p.withFile("deploy")...)
			p.runInWeb("echo installed >/app.ini; echo rows >/app/app.db; rm /app/.gitignore; echo upload >/data/a")
			if isStopped {
				p.CLI(1, "compose", "-p", "s", "stop")
			}
			m.Upgrade(1)
			for n := 2; n <= 3; n++ {
				m.Check(m.ReplaceDaemon(n, filepath.Join(m.Current, "shoald")))
				m.WaitVersionReportedTo(1, n)
			}

			// The first release after the upgrade fails, and the one before must not get a fresh copy.
			p.write("code/main", "crash\n")
			m.WantClientRefused(m.Current, 1, "--allow data", p.withFile("deploy")...)
			m.WantClientRefused(m.Current, 1, "", p.withFile("deploy", "--allow", "data")...)
			if !isStopped {
				p.wantInWeb("after the rollback", "/app.ini /app/app.db /app/code/main", "installed rows one")
			}

			p.write("code/main", "two\n")
			m.RunClient(m.Current, 1, p.withFile("deploy", "--allow", "data")...)
			p.wantInWeb("after the deploy", "/app/app.ini /app/app.db /app/code/main /app/data/a",
				"installed rows two upload")
			p.runInWeb("test ! -e /app/.gitignore")
		})
	}
}
