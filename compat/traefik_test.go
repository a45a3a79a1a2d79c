package compat

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
)

// TestTraefik runs Traefik's Swarm provider the usual way: as a service on a manager that bind-mounts Docker's
// socket, which here leads to Shoal. It must discover labeled services and keep working after a daemon restart.
func TestTraefik(t *testing.T) {
	t.Parallel()
	l := openLab(t)
	requireClient(t, l, "docker")
	program := requireClient(t, l, "traefik")
	s := startSolo(t, l, nil)
	mustDocker(t, s, "swarm", "init", "--advertise-addr", "eth0")
	mustDocker(t, s, "network", "create", "--driver", "overlay", "public")
	mustDocker(t, s, "service", "create", "--quiet", "--name", "web", "--network", "public", "--replicas", "2",
		"--label", "traefik.http.routers.web.rule=Host(`web.test`)",
		"--label", "traefik.http.services.web.loadbalancer.server.port=80", "hello:1")
	mustDocker(t, s, "service", "create", "--quiet", "--name", "traefik",
		"--network", "public", "--constraint", "node.role==manager",
		"--mount", "type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock,readonly",
		"--mount", "type=bind,readonly,target=/traefik,source="+program, "busybox", "/traefik")
	routed := func(servers int) func() error {
		return func() error {
			lines := strings.Split(strings.TrimSpace(mustDocker(t, s, "service", "logs",
				"--raw", "--tail", "1", "traefik")), "\n")
			last := lines[len(lines)-1]
			if !strings.Contains(last, "Host(`web.test`)") || strings.Count(last, "://10.") != servers {
				return fmt.Errorf("not a router with %d servers: %s", servers, last)
			}

			return nil
		}
	}

	eventually(t, "Traefik finds two tasks", routed(2))
	restartDaemon(t, s, syscall.SIGTERM)
	mustDocker(t, s, "service", "scale", "web=3")
	eventually(t, "Traefik finds the third through the next daemon", routed(3))
	if got := strings.Fields(mustDocker(t, s, "service", "ps", "--quiet", "traefik")); len(got) != 1 {
		t.Errorf("tasks = %q, want only the original one", got)
	}

	forms := readLabelForms(t)
	args := []string{"service", "update", "--detach", "--label-add", "traefik.http.routers.web.service=web"}
	for key, value := range forms {
		args = append(args, "--label-add", key+"="+value)
	}
	mustDocker(t, s, append(args, "web")...)

	eventually(t, "Traefik finds three load balancers", routed(9))
	compareLabelReading(t, forms, mustDocker(t, s, "service", "logs", "--raw", "--tail", "1", "traefik"))
}
