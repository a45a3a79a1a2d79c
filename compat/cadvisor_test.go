package compat

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

const cadvisorScrapeConfig = `
global: {scrape_interval: 1s, scrape_timeout: 1s}
scrape_configs: [{job_name: cadvisor, static_configs: [{targets: ["%s:8080"]}]}]
`

// TestCAdvisor runs cAdvisor's Docker part as a global service. Prometheus must get figures under the names of
// services that start before it, after it, and after a restart of the daemon.
func TestCAdvisor(t *testing.T) {
	t.Parallel()
	l := openLab(t)
	requireClient(t, l, "docker")
	cadvisor, prometheus := requireClient(t, l, "cadvisor"), requireClient(t, l, "prometheus")
	s := startSolo(t, l, map[string]any{"docker-paths": "shoal"})
	create := func(name string) {
		mustDocker(t, s, "service", "create", "--detach", "--name", name, "busybox", "sleep", "1000")
	}

	mustDocker(t, s, "swarm", "init", "--advertise-addr", "eth0")
	create("before")
	checkToolsSocket(t, s)

	// With cgroup v1, cAdvisor reads the cgroups that are mounted first. With v2, it always reads those in /sys.
	args := strings.Fields("service create -d --name cadvisor --mode global -p mode=host,published=8080,target=8080")
	for _, bind := range []string{
		"/sys,target=/sys", "/,target=/rootfs", cadvisor + ",target=/cadvisor",
		"/var/run/docker.sock,target=/var/run/docker.sock", "/var/lib/docker,target=/var/lib/docker",
	} {
		args = append(args, "--mount", "type=bind,readonly,source="+bind)
	}
	mustDocker(t, s, append(args, "busybox", "/cadvisor", s.Cgroup())...)

	dir := t.TempDir()
	file := filepath.Join(dir, "prometheus.yml")
	if err := os.WriteFile(file, fmt.Appendf(nil, cadvisorScrapeConfig, s.Addr), 0o600); err != nil {
		t.Fatal(err)
	}
	startProgram(t, s, filepath.Join(dir, "log"), prometheus, "--config.file="+file,
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+prometheusAddr, "--log.level=warn")

	awaitFigures(t, s, "before")
	mustDocker(t, s, "run", "--rm", "-v", "/sys:/sys:ro", "busybox", "sh", "-c",
		fmt.Sprintf("ls -d /sys/fs/cgroup%s || ls -d /sys/fs/cgroup/memory%[1]s", s.Cgroup()))

	create("after")
	awaitFigures(t, s, "after")

	restartDaemon(t, s, syscall.SIGTERM)
	create("restarted")
	awaitFigures(t, s, "restarted")
}

// checkToolsSocket checks that only the socket for tools names Docker's version, and that it tells the true one too.
func checkToolsSocket(t *testing.T, s *lab.Solo) {
	t.Helper()
	own := strings.TrimSpace(mustDocker(t, s, "info", "--format", "{{.ServerVersion}}"))
	if strings.HasSuffix(own, "-shoal") {
		t.Errorf("Shoal's own socket names the version %s, want the release's", own)
	}

	got, err := curlOn(s, "--unix-socket", filepath.Join(s.Run, "tools.sock"), "http://docker/version")
	for _, want := range []string{`"Version":"29.0.0-shoal"`, `{"Name":"Shoal","Version":"` + own + `"`} {
		if !strings.Contains(got, want) {
			t.Errorf("the version for tools is %s (%v), want %s", got, err, want)
		}
	}
}

// awaitFigures waits until Prometheus has cAdvisor's figures of a service's first task.
func awaitFigures(t *testing.T, s *lab.Solo, service string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	for _, metric := range []string{"cpu_usage_seconds_total", "memory_usage_bytes", "network_receive_bytes_total"} {
		query := fmt.Sprintf(`container_%s{container_label_com_docker_swarm_service_name="%s",name=~"%[2]s.1.*"}`,
			metric, service)
		err := lab.WaitPatiently(ctx, query+" has a value", func(context.Context) error {
			out, err := curlOn(s, "--data-urlencode", "query="+query, "http://"+prometheusAddr+"/api/v1/query")
			if !strings.Contains(out, `"value":`) {
				return fmt.Errorf("%s (%v)", out, err)
			}
			return nil
		})
		if err != nil {
			t.Fatalf("%v\ncAdvisor printed:\n%s", err, mustDocker(t, s, "service", "logs", "--tail", "30", "cadvisor"))
		}
	}
}
