package lab_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

// TestADatabasesFirstStart deploys databases on empty volumes, whose temporary servers pass their health checks.
func TestADatabasesFirstStart(t *testing.T) {
	tl := newTestLab(t, 1)
	tl.needSoftware()
	tl.checkFirstStart("testdata/firststart.yaml", nil, "migrate-postgres", "migrate-mariadb")
}

func TestMongoDBsFirstStart(t *testing.T) {
	server, _ := filepath.Abs("../bin/mongodb")
	if _, err := os.Stat(server); err != nil {
		t.Skipf("make bin/mongodb fetches MongoDB, with micromamba: %v", err)
	}

	tl := newTestLab(t, 1)
	if _, err := os.Stat(filepath.Join(tl.Root, lab.Software, "mongo-8")); err != nil {
		need.Missing(t, "no image of MongoDB: run make test-long RUN=TestMongoDBsFirstStart")
	}

	variables := filepath.Join(t.TempDir(), "env")
	tl.check(os.WriteFile(variables, []byte("MONGODB="+server+"\n"), 0o600))
	tl.checkFirstStart("testdata/firststart-mongo.yaml", []string{"--env-file", variables}, "migrate")
}

// checkFirstStart deploys a file to a new swarm, and checks that each of its migrations succeeds at the first try.
func (tl *testLab) checkFirstStart(file string, flags []string, migrations ...string) {
	tl.createSwarm(1, 1)
	file, err := filepath.Abs(file)
	tl.check(err)

	ctx, cancel := context.WithTimeout(tl.t.Context(), 6*time.Minute)
	defer cancel()

	out, err := tl.Shoal(ctx, 1, append([]string{"deploy", "--timeout", "5m", "-p", "first", "-f", file}, flags...)...)
	tl.check(err)
	if strings.Contains(out, "bind to 0.0.0.0") {
		tl.t.Errorf("got advice for a temporary server:\n%s", out)
	}

	for _, name := range migrations {
		got := tl.shoal(1, "service", "ps", "--format", "{{.CurrentState}}", "first_"+name)
		if !strings.HasPrefix(got, "Complete") || strings.Contains(got, "\n") {
			tl.t.Errorf("%s: got the tasks %q, want one that is complete", name, got)
		}
	}
}
