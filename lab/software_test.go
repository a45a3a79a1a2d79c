package lab_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

// TestRealSoftware deploys testdata/software.yaml, and updates it with start-first while PostgreSQL and Redis hold
// data. Both are the first process of their containers, so neither would notice a second one on its volume.
func TestRealSoftware(t *testing.T) {
	tl := newTestLab(t, 1)
	tl.needSoftware()
	tl.createSwarm(1, 1)

	file := filepath.Join(tl.Root, "lab/testdata/software.yaml")
	for version := range 2 {
		t.Setenv("VERSION", fmt.Sprint(version))
		tl.shoal(1, "stack", "deploy", "--wait", "-c", file, "s")

		want := fmt.Sprint(version + 1)
		rows := tl.shoal(1, "exec", "s_postgres.1", "psql", "-U", "postgres", "-qAt",
			"-c", "create table if not exists t()", "-c", "insert into t default values", "-c", "select count(*) from t")
		if count := tl.shoal(1, "exec", "s_redis.1", "redis-cli", "incr", "n"); rows != want || count != want {
			t.Errorf("PostgreSQL counts %s and Redis %s, want %s", rows, count, want)
		}
	}

	// That is what PostgreSQL says when it starts beside another, or after one that was killed.
	if log := tl.readLog(1, "s_postgres"); strings.Contains(log, "was interrupted") {
		t.Errorf("PostgreSQL has started on a volume in use:\n%s", log)
	}

	tl.waitFor(30*time.Second, "nginx serves, and logs the client's address", func(context.Context) error {
		resp, err := lab.HTTPClient(lab.ClientNamespace, 3*time.Second).Get("http://" + tl.Host(1).Addr + ":8080")
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		page, _ := io.ReadAll(resp.Body)
		log := tl.readLog(1, "s_nginx")
		if !strings.Contains(string(page), "nginx") || !strings.Contains(log, lab.ClientAddr+" - -") {
			return fmt.Errorf("the page is %.80q, and the log %q", page, log)
		}
		return nil
	})
}

func (tl *testLab) needSoftware() {
	if _, err := os.Stat(filepath.Join(tl.Root, lab.Software)); err != nil {
		need.Missing(tl.t, "no images of real software: run make software")
	}
}

// readLog returns what a service's tasks have printed on both streams.
func (tl *testLab) readLog(via int, service string) string {
	tl.t.Helper()
	status, log := tl.callAPI(via, http.MethodGet, "/services/"+service+"/logs?stdout=1&stderr=1", "")
	if status != http.StatusOK {
		tl.t.Fatalf("the log of %s: status %d: %s", service, status, log)
	}
	return log
}
