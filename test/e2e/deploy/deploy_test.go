package deploy_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestUsualProjectsDeploy deploys a project with each form that Compose files usually have, from a host that is not
// the leader. It then deploys it unchanged, and once more with a change while the leader dies.
func TestUsualProjectsDeploy(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.NeedSoftware()
	tl.CreateSwarm(3, 3)
	leader := tl.WaitLeader(1, time.Minute)
	via := leader%3 + 1
	tl.CLI(via, "node", "update", "--availability", "pause", tl.Host(leader).Name)

	dir := t.TempDir()
	project, err := txtar.ParseFile("testdata/project.txt")
	tl.Check(err)
	tl.Check(txtar.Write(project, dir))

	deploy := func() string {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()

		out, err := tl.Shoal(ctx, via, "deploy", "--timeout", "2m", "-f", filepath.Join(dir, "compose.yaml"))
		tl.Check(err)
		return out
	}
	wantOutput := func(want string, args ...string) {
		t.Helper()
		if got := tl.CLI(via, args...); got != want {
			t.Errorf("shoal %s: got %q, want %q", strings.Join(args, " "), got, want)
		}
	}
	listTasks := func() []string {
		return slices.Sorted(strings.FieldsSeq(tl.CLI(via, "stack", "ps", "-q", "usual")))
	}

	address := fmt.Sprintf("http://198.18.0.%d:8080", via)
	if out := deploy(); !strings.Contains(out, address) {
		t.Errorf("got %s, want the address %s", out, address)
	}

	wantOutput("built for production", "exec", "usual_app.1", "wget", "-qO-", address+"/app/")
	wantOutput("from the folder", "exec", "usual_app.1", "wget", "-qO-", address+"/code/")

	wantOutput("seeded", "exec", "usual_db.1", "psql", "-At", "postgres://app:hunter2@db/shop", "-c", "TABLE seed")

	if out := tl.CLI(via, "stack", "services", "usual"); strings.Contains(out, "sha256:") {
		t.Errorf("got a table with whole digests:\n%s", out)
	}

	tasks := listTasks()
	if out := deploy(); !strings.Contains(out, "Nothing has changed") || !slices.Equal(listTasks(), tasks) {
		t.Errorf("got %s and the tasks %s, want no change of %s", out, listTasks(), tasks)
	}

	tl.Check(os.WriteFile(filepath.Join(dir, "code", "index.html"), []byte("changed"), 0o644))
	killed := make(chan error, 1)
	go func() {
		killed <- lab.Wait(t.Context(), "the changes are sent", func(ctx context.Context) error {
			if _, err := tl.Shoal(ctx, via, "config", "inspect", "usual.revision.2"); err != nil {
				return err
			}
			return tl.Kill(ctx, leader)
		})
	}()

	deploy()
	tl.Check(<-killed)
	wantOutput("changed", "exec", "usual_app.1", "wget", "-qO-", "http://code/")
}
