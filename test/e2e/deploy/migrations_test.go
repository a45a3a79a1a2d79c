package deploy_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestMigrations releases a service whose steps change a PostgreSQL database, in each way that a release can go.
func TestMigrations(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.NeedSoftware()
	tl.CreateSwarm(3, 3)
	tl.CLI(1, "network", "create", "--driver", "overlay", "shop")
	tl.CLI(1, "service", "create", "-d", "--name", "db", "--network", "shop", "--constraint", "node.hostname==node3",
		"--env", "POSTGRES_PASSWORD=x", "--health-cmd", "pg_isready -h 127.0.0.1",
		"--health-interval", "500ms", "--health-start-period", "2m", "--health-start-interval", "500ms", "postgres:15")
	tl.CLI(1, "service", "create", "-d", "--name", "web", "--network", "shop", "--replicas", "2", "-p", "8080:80",
		"--label", "shoal.depends-on=db:service_healthy", "--update-monitor", "1s", "--update-order", "start-first",
		"--container-label", stepLabel("create table done (name text)"), "hello:1")
	tl.WaitRunning(1, "web", 2, 90*time.Second)

	// The old tasks serve during a migration, and a deploy that comes meanwhile waits for it.
	tl.UnderTraffic("a migration", func() {
		startMigration(tl, "first", "hello:2")
		tl.CLI(1, "service", "update", "-d", "--container-label-add", stepLabel(recordSQL("second")), "web")
		waitUpdate(tl, 1, "of an earlier update to end")
		wantImage(tl, 1, "hello:1")

		sql(tl, "insert into done values ('go first')")
		waitUpdate(tl, 1, "update completed")
		wantImage(tl, 1, "hello:2")
	})

	tl.WantRefusal(1, []string{"update paused: pre_start psql", "exit 1"},
		"service", "update", "-q", "--image", "hello:1", "--container-label-add", stepLabel("select nonsense"), "web")
	if log := tl.ReadLog(1, "web"); !strings.Contains(log, `column "nonsense" does not exist`) {
		t.Errorf("the log lacks the step's error:\n%s", log)
	}

	startMigration(tl, "hanging", "hello:1")
	tl.CLI(1, "service", "rollback", "-q", "web")
	tl.WaitFor(time.Minute, "the step has stopped", func(ctx context.Context) error {
		if step, err := findRunningStep(tl, ctx); err == nil {
			return fmt.Errorf("it runs as %+v", step)
		}
		return nil
	})
	wantImage(tl, 1, "hello:2")

	// The step runs on, once, when the leader dies. When its own node does, it has failed.
	const leader, other = 1, 2
	if got := tl.WaitLeader(1, 20*time.Second); got != leader {
		t.Logf("node%d has become the leader, so a follower dies instead", got)
	}

	startMigration(tl, "third", "hello:1", "--constraint-add", fmt.Sprint("node.hostname==node", other))
	tl.Check(tl.Kill(t.Context(), leader))
	tl.WaitLeader(3, time.Minute)
	sql(tl, "insert into done values ('go third')")
	waitUpdate(tl, 3, "update completed")
	wantImage(tl, 3, "hello:1")
	tl.Check(tl.Start(t.Context(), leader))
	tl.WaitNodeStatus(3, leader, "Ready", time.Minute)

	startMigration(tl, "lost", "hello:2")
	tl.Check(tl.Kill(t.Context(), other))
	waitUpdate(tl, 3, "its node was lost")
	sql(tl, "insert into done values ('go lost')")
	tl.Check(tl.Start(t.Context(), other))
	tl.WaitNodeStatus(3, other, "Ready", time.Minute)
	wantImage(tl, 3, "hello:1")

	const want = "first,second,third"
	if got := sql(tl, "select string_agg(name, ',') from done where name not like 'go %'"); got != want {
		t.Errorf("the migrations %s have run, want %s", got, want)
	}
}

// TestHooksOutlastTheDaemon kills a daemon during a step, which runs on, and during post_start, which runs again.
func TestHooksOutlastTheDaemon(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)

	// Each hook signs in, and waits for a second signature.
	hook := func(label, file string) string {
		script := "f=/d/" + file + "; echo x >>$f; echo begun; until [ $(wc -l <$f) = 2 ]; do sleep 0.1; done"
		return label + "=" + cluster.FormatHooks([]cluster.Hook{{Command: []string{"sh", "-c", script}}})
	}
	tl.CLI(1, "service", "create", "-d", "--name", "web", "--init", "--mount", "src=data,dst=/d",
		"--container-label", hook(cluster.LabelPreStart, "step"),
		"--container-label", hook(cluster.LabelPostStart, "hook"), "busybox", "sleep", "1000")

	restartAfter := func(task, file string) {
		tl.WaitFor(time.Minute, file+" has begun", func(context.Context) error {
			_, err := tl.TryCLI(1, "exec", task, "cat", "/d/"+file)
			return err
		})
		tl.Check(tl.KillDaemon(t.Context(), 1))
		tl.Check(tl.Start(t.Context(), 1))
		tl.WaitLeader(1, time.Minute)
	}

	restartAfter("web.pre-start.1", "step")
	tl.CLI(1, "exec", "-d", "web.pre-start.1", "sh", "-c", "echo x >>/d/step")
	restartAfter("web.1", "hook")
	tl.WaitRunning(1, "web", 1, time.Minute)

	if log := tl.CLI(1, "logs", "--swarm", "begun"); strings.Count(log, "web.pre-start-1@node1") != 1 {
		t.Errorf("got the log %q, want one line of the step", log)
	}
}

// stepLabel returns the container label for a step that runs statements. A shell script comes before them.
func stepLabel(statements string, script ...string) string {
	command := strings.Join(append(script, fmt.Sprintf("psql -c %q", statements)), "; ")
	step := cluster.Hook{
		Image:       "postgres:15",
		Command:     []string{"sh", "-c", command},
		Environment: []string{"PGHOST=db", "PGUSER=postgres", "PGPASSWORD=x"},
	}
	if len(script) == 0 {
		step.Command = []string{"psql", "-c", statements}
	}
	return cluster.LabelPreStart + "=" + cluster.FormatHooks([]cluster.Hook{step})
}

func recordSQL(name string) string { return fmt.Sprintf("insert into done values ('%s')", name) }

// startMigration updates web and waits until its step runs. The step records its name once the row "go NAME" exists.
func startMigration(tl *e2e.TestLab, name, image string, flags ...string) {
	tl.T.Helper()
	wait := fmt.Sprintf(`until psql -Atc 'select name from done' | grep -q 'go %s'; do sleep 0.2; done`, name)
	args := []string{"service", "update", "-d", "--image", image, "--stop-grace-period", "1s",
		"--container-label-add", stepLabel(recordSQL(name), wait), "web"}
	tl.CLI(3, append(args, flags...)...)
	tl.WaitFor(2*time.Minute, "the step runs", func(ctx context.Context) error {
		_, err := findRunningStep(tl, ctx)
		return err
	})
}

func findRunningStep(tl *e2e.TestLab, ctx context.Context) (lab.Task, error) {
	tasks, err := tl.Tasks(ctx, 3, "web")
	for _, task := range tasks {
		if task.Name == "web.pre-start.1" && strings.HasPrefix(task.State, "Running") {
			return task, nil
		}
	}
	return lab.Task{}, fmt.Errorf("no step runs among %+v (%v)", tasks, err)
}

func sql(tl *e2e.TestLab, statement string) string {
	tl.T.Helper()
	return tl.CLI(3, "exec", "db.1", "psql", "-U", "postgres", "-qAtc", statement)
}

// waitUpdate waits until the message of web's update contains the text.
func waitUpdate(tl *e2e.TestLab, via int, text string) {
	tl.T.Helper()
	tl.WaitFor(2*time.Minute, "the update says "+text, func(context.Context) error {
		message, err := tl.TryCLI(via, "service", "inspect", "--format", "{{.UpdateStatus.Message}}", "web")
		if err == nil && !strings.Contains(message, text) {
			return fmt.Errorf("it says %q", message)
		}
		return err
	})
}

// wantImage checks the image of both replicas of web.
func wantImage(tl *e2e.TestLab, via int, image string) {
	tl.T.Helper()
	for _, task := range tl.WaitRunning(via, "web", 2, time.Minute) {
		if !strings.HasPrefix(task.Image, image) {
			tl.T.Errorf("%s runs %s, want %s", task.Name, task.Image, image)
		}
	}
}
