package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// TestMonitoringStack runs Debian's Prometheus with the configuration in dist/monitoring, and the dashboard's queries
// against it.
func TestMonitoringStack(t *testing.T) {
	t.Parallel()
	l := openLab(t)
	program := requireClient(t, l, "prometheus")
	requireClient(t, l, "docker")
	dir, shipped := t.TempDir(), filepath.Join(l.Root, "dist", "monitoring")
	write := func(name, text string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}

	const token = "0123456789abcdef"
	tokenFile := write("token", token+"\n")
	s := startSolo(t, l, map[string]any{"metrics-addr": ":9323", "metrics-token-file": tokenFile})
	mustDocker(t, s, "swarm", "init", "--advertise-addr", "eth0")
	enableEdge(t, s)
	mustDocker(t, s, "service", "create", "--detach", "--name", "web", "--label", "traefik.enable=true",
		"--label", "traefik.http.routers.web.rule=PathPrefix(`/`)", "--limit-memory", "64m", "busybox", "sleep", "1000")
	mustDocker(t, s, "stack", "config", "--compose-file", filepath.Join(shipped, "stack.yaml"))

	config, err := os.ReadFile(filepath.Join(shipped, "prometheus.yml"))
	if err != nil {
		t.Fatal(err)
	}

	adapt := strings.NewReplacer("/run/shoal.sock", s.Socket, "/run/secrets/metrics-token", tokenFile, "15s", "2s")
	startProgram(t, s, filepath.Join(dir, "log"), program,
		"--config.file="+write("prometheus.yml", adapt.Replace(string(config))),
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+prometheusAddr, "--log.level=warn")

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	for _, query := range dashboardQueries(t, filepath.Join(shipped, "dashboard.json")) {
		err := lab.WaitPatiently(ctx, query+" has a value", func(context.Context) error {
			_, _ = curlOn(s, "http://127.0.0.1/") // for the edge to count, once it runs
			out, err := curlOn(s, "--data-urlencode", "query="+query, "http://"+prometheusAddr+"/api/v1/query")
			if err != nil || !strings.Contains(out, `"value":`) {
				return fmt.Errorf("%s (%v)", out, err)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	if out, _ := curlOn(s, "http://127.0.0.1:9323/metrics"); !strings.Contains(out, "bearer token") {
		t.Errorf("without the token: %s", out)
	}

	metrics, err := curlOn(s, "--oauth2-bearer", token, "http://127.0.0.1:9323/metrics")
	if err != nil || !strings.Contains(metrics, `shoal_service_tasks_running{service="web",stack=""}`) {
		t.Fatalf("%v\n%s", err, metrics)
	}

	lint := exec.CommandContext(t.Context(), requireClient(t, l, "promtool"), "check", "metrics")
	lint.Stdin = strings.NewReader(metrics)
	if out, err := lint.CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

// enableEdge enables the edge with an authority that does not exist, for routes without HTTPS.
func enableEdge(t *testing.T, s *lab.Solo) {
	t.Helper()
	out, err := curlOn(s, "--fail-with-body", "--unix-socket", s.Socket, "--header", "Content-Type: application/json",
		"--data", `{"Email": "ops@example.test", "CA": "https://127.0.0.1:1/dir"}`, "http://shoal/shoal/v1/edge/enable")
	if err != nil {
		t.Fatalf("enabling the edge: %v\n%s", err, out)
	}
}

func curlOn(s *lab.Solo, args ...string) (string, error) {
	cmd := s.Command(append([]string{"curl", "--silent", "--noproxy", "*", "--max-time", "30"}, args...)...)
	out, err := exec.Command(cmd[0], cmd[1:]...).Output()
	return string(out), err
}

func dashboardQueries(t *testing.T, path string) (queries []string) {
	t.Helper()
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, &dashboard)
	}
	if err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("%s has no panels: %v", path, err)
	}

	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			queries = append(queries, strings.ReplaceAll(target.Expr, "$__rate_interval", "1m"))
		}
	}
	return queries
}
