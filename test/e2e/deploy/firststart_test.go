package deploy_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// TestADatabasesFirstStart deploys databases on empty volumes, whose temporary servers pass their health checks.
func TestADatabasesFirstStart(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.NeedSoftware()
	checkFirstStart(tl, "testdata/firststart.yaml", nil, "migrate-postgres", "migrate-mariadb")
}

func TestMongoDBsFirstStart(t *testing.T) {
	server, _ := filepath.Abs("../../../bin/mongodb")
	if _, err := os.Stat(server); err != nil {
		t.Skipf("make bin/mongodb fetches MongoDB, with micromamba: %v", err)
	}

	tl := e2e.NewLab(t, 1)
	if _, err := os.Stat(filepath.Join(tl.Root, lab.Software, "mongo-8")); err != nil {
		need.Missing(t, "no image of MongoDB: run make test-long RUN=TestMongoDBsFirstStart")
	}

	variables := filepath.Join(t.TempDir(), "env")
	tl.Check(os.WriteFile(variables, []byte("MONGODB="+server+"\n"), 0o600))
	checkFirstStart(tl, "testdata/firststart-mongo.yaml", []string{"--env-file", variables}, "migrate")
}

// checkFirstStart deploys a file to a new swarm, and checks that each of its migrations succeeds at the first try.
func checkFirstStart(tl *e2e.TestLab, file string, flags []string, migrations ...string) {
	tl.CreateSwarm(1, 1)
	file, err := filepath.Abs(file)
	tl.Check(err)

	ctx, cancel := context.WithTimeout(tl.T.Context(), 6*time.Minute)
	defer cancel()

	out, err := tl.Shoal(ctx, 1, append([]string{"deploy", "--timeout", "5m", "-p", "first", "-f", file}, flags...)...)
	tl.Check(err)
	if strings.Contains(out, "bind to 0.0.0.0") {
		tl.T.Errorf("got advice for a temporary server:\n%s", out)
	}

	for _, name := range migrations {
		got := tl.CLI(1, "service", "ps", "--format", "{{.CurrentState}}", "first_"+name)
		if !strings.HasPrefix(got, "Complete") || strings.Contains(got, "\n") {
			tl.T.Errorf("%s: got the tasks %q, want one that is complete", name, got)
		}
	}
}
