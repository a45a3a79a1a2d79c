package lab_test

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestADatabasesFirstStart deploys databases on empty volumes, whose temporary servers pass their health checks.
func TestADatabasesFirstStart(t *testing.T) {
	tl := newTestLab(t, 1)
	tl.needSoftware()
	tl.createSwarm(1, 1)
	file, err := filepath.Abs("testdata/firststart.yaml")
	tl.check(err)

	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
	defer cancel()

	out, err := tl.Shoal(ctx, 1, "deploy", "--timeout", "5m", "-p", "first", "-f", file)
	tl.check(err)
	if strings.Contains(out, "bind to 0.0.0.0") {
		t.Errorf("got advice for a temporary server:\n%s", out)
	}

	for _, job := range []string{"first_migrate-postgres", "first_migrate-mariadb"} {
		got := tl.shoal(1, "service", "ps", "--format", "{{.CurrentState}}", job)
		if !strings.HasPrefix(got, "Complete") || strings.Contains(got, "\n") {
			t.Errorf("%s: got the tasks %q, want one that is complete", job, got)
		}
	}
}
