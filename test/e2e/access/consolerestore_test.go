package access_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// schemaStack has a migration that leaves a line in its data.
const schemaStack = `services:
  db:
    image: busybox:latest
    command: sleep 9999
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    pre_start: [{command: [sh, -c, "echo ${SCHEMA} >>/data/schema"]}]
volumes:
  data:
    labels: {shoal.checkpoint: 24h}
`

// TestTheConsoleRestoresAStack goes back to a checkpoint, and then brings the removed stack back from its backups.
func TestTheConsoleRestoresAStack(t *testing.T) {
	need.Programs(t, "restic")
	tl := e2e.NewLab(t, 1)
	b := browser.Start(t)
	tl.CreateSwarm(1, 1)

	file := filepath.Join(t.TempDir(), "compose.yaml")
	tl.Check(os.WriteFile(file, []byte(schemaStack), 0o644))
	for _, schema := range []string{"good", "bad"} {
		t.Setenv("SCHEMA", schema)
		tl.CLI(1, "stack", "deploy", "--wait", "-c", file, "shop")
	}

	p := b.Open(t, startPersonalConsole(tl), browser.Options{})
	screenshot := func(name string) {
		if dir := os.Getenv("SHOAL_SCREENSHOTS"); dir != "" {
			p.Screenshot(filepath.Join(dir, name+".png"), 1200)
		}
	}
	confirm := func(verb string) {
		p.SeeIn("dialog", "Goes back to revision", "volume shop_data")
		screenshot(verb)

		p.Press(verb)
		tl.WaitFor(2*time.Minute, "the stack is live with the good data", func(context.Context) error {
			if out, err := tl.TryCLI(1, "exec", "shop_db.1", "sort", "-u", "/data/schema"); out != "good" {
				return fmt.Errorf("the schema is %q (%v)", out, err)
			}
			if out, err := tl.TryCLI(1, "status", "shop"); !strings.Contains(out, ": live") {
				return fmt.Errorf("the status is %q (%v)", out, err)
			}
			return nil
		})
	}

	p.See("Nodes ready") // the sign-in ends on the overview
	p.Visit("#/stack/shop")
	checkpoint := regexp.MustCompile(`checkpoint-\w+`).FindString(tl.CLI(1, "stack", "history", "shop"))
	p.Press("Roll back with data to " + checkpoint)
	confirm("Roll back with data")

	tl.CLI(1, "backup", "create", "--all", "--keep", "all", "local", filepath.Join(tl.Host(1).Dir, "repo"))
	tl.WaitFor(3*time.Minute, "the cluster state and the volume are backed up", func(context.Context) error {
		// The command fails, because the repository is on the swarm's own disk.
		out, _ := tl.TryCLI(1, "backup", "status", "--format", "{{.SavedAt.IsZero}}{{.Note}}")
		if out != "false\nfalse" {
			return fmt.Errorf("the parts are unsaved: %q", out)
		}
		return nil
	})
	tl.CLI(1, "exec", "shop_db.1", "rm", "/data/schema")
	tl.CLI(1, "stack", "rm", "--wait", "shop")

	p.Visit("#/stacks")
	p.Press("Restore from backups")
	p.Fill("Stack", "shop")
	p.Press("Show the plan")
	confirm("Restore")

	// A restore of the volume alone puts the new code on the old data.
	before := time.Now().Format(time.RFC3339)
	tl.CLI(1, "stack", "deploy", "--wait", "-c", file, "shop")
	tl.CLI(1, "volume", "restore", "--yes", "--at", before, "shop_data")

	const problem = "shop_data is older than the code"
	p.Visit("#/")
	p.See("Nodes ready", problem)
	p.Visit("#/stack/shop")
	p.See(problem, "not migrated", "1 warning")
	screenshot("Unmigrated")

	tl.CLI(1, "stack", "deploy", "--wait", "-c", file, "shop")
	p.SeeNo(problem)
}
