package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"shoal.dev/shoal/internal/lib/dockersocket"
)

func (m *Machine) toolsSocket(cfg daemonConfig) string {
	return m.path(cmp.Or(cfg.ExecRoot, "/run/shoal"), dockersocket.Name)
}

func (m *Machine) servesAsDocker(cfg daemonConfig) bool {
	return dockersocket.IsClaimed(m.path(dockersocket.Path), m.toolsSocket(cfg))
}

// findSocketObstacle returns what keeps Shoal from the path of Docker's socket, with the way out, or "".
func (m *Machine) findSocketObstacle(ctx context.Context, cfg daemonConfig) string {
	const switchOff = "\nmove what it runs with 'shoal takeover', and then\n" +
		"run there: systemctl disable --now docker.service docker.socket"
	if m.findDockerd() != "" {
		return "dockerd is running" + switchOff
	}

	for _, unit := range []string{"docker.service", "docker.socket"} {
		if state, _ := m.run(ctx, "systemctl", "is-enabled", unit); state == "enabled" { // most machines lack it
			return unit + " is enabled" + switchOff
		}
	}

	if err := dockersocket.CheckFree(m.path(dockersocket.Path), m.toolsSocket(cfg)); err != nil {
		return fmt.Sprintf("%v\nstop it; to find it, run there: ss -xlp", err)
	}
	if value, ok := cfg.all[dockersocket.Key]; ok && string(value) != "true" {
		return fmt.Sprintf("%s has %q: %s; remove that", configFile, dockersocket.Key, value)
	}

	return ""
}

// awaitDockerSocket waits until the daemon has Docker's path, if the request asks for that.
func (m *Machine) awaitDockerSocket(ctx context.Context, r Request) error {
	if r.Settings[dockersocket.Key] == nil {
		return nil
	}

	return Poll(ctx, min(r.Timeout, dockerTimeout), func(context.Context) error {
		cfg, err := m.readConfig()
		if err == nil && !m.servesAsDocker(cfg) {
			return errors.New("shoald does not serve " + dockersocket.Path + "; see: journalctl -u shoal")
		}
		return err
	})
}

// FreeDockerSocket makes the daemon give up the path of Docker's socket for good.
func (m *Machine) FreeDockerSocket(ctx context.Context) error {
	cfg, err := m.readConfig()
	if err != nil || string(cfg.all[dockersocket.Key]) != "true" {
		return err
	}

	delete(cfg.all, dockersocket.Key)
	if err := m.writeConfig(cfg.with(nil)); err != nil {
		return err
	}

	_, err = m.run(ctx, "systemctl", "reload", "shoal")
	return err
}
