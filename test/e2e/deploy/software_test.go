package deploy_test

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestRealSoftware deploys testdata/software.yaml, and updates it with start-first while PostgreSQL and Redis hold
// data. Both are the first process of their containers, so neither would notice a second one on its volume.
func TestRealSoftware(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.NeedSoftware()
	tl.CreateSwarm(1, 1)

	file := filepath.Join(tl.Root, "test/e2e/deploy/testdata/software.yaml")
	for version := range 2 {
		t.Setenv("VERSION", fmt.Sprint(version))
		tl.CLI(1, "stack", "deploy", "--wait", "-c", file, "s")

		want := fmt.Sprint(version + 1)
		rows := tl.CLI(1, "exec", "s_postgres.1", "psql", "-U", "postgres", "-qAt",
			"-c", "create table if not exists t()", "-c", "insert into t default values", "-c",
			"select count(*) from t")
		if count := tl.CLI(1, "exec", "s_redis.1", "redis-cli", "incr", "n"); rows != want || count != want {
			t.Errorf("PostgreSQL counts %s and Redis %s, want %s", rows, count, want)
		}
	}

	// That is what PostgreSQL says when it starts beside another, or after one that was killed.
	if log := tl.ReadLog(1, "s_postgres"); strings.Contains(log, "was interrupted") {
		t.Errorf("PostgreSQL has started on a volume in use:\n%s", log)
	}

	tl.WaitFor(30*time.Second, "nginx serves, and logs the client's address", func(context.Context) error {
		resp, err := lab.HTTPClient(lab.ClientNamespace, 3*time.Second).Get("http://" + tl.Host(1).Addr + ":8080")
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		page, _ := io.ReadAll(resp.Body)
		log := tl.ReadLog(1, "s_nginx")
		if !strings.Contains(string(page), "nginx") || !strings.Contains(log, lab.ClientAddr+" - -") {
			return fmt.Errorf("the page is %.80q, and the log %q", page, log)
		}
		return nil
	})
}
