package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/lib/dockersocket"
)

// dockerTimeout limits dockerd's start and its end, in which it waits for its containers.
const dockerTimeout = time.Minute

// DockerEnv names a variable that chooses the lab's Docker. With the value [DockerTesting], that is the Docker of
// Debian testing, with the containerd image store that is the default from Docker 29 on.
const (
	DockerEnv     = "SHOAL_DOCKER"
	DockerTesting = "testing"
)

// Dockerd returns the program that runs Debian's dockerd within a host. [Lab.StartDocker] runs it beside shoald, and
// [Options.Daemons] in its place.
func (l *Lab) Dockerd() string { return filepath.Join(l.Root, "lab", "dockerd") }

// dockerPackages returns the make target that unpacks the chosen Docker.
func dockerPackages() string {
	if suite := os.Getenv(DockerEnv); suite != "" {
		return "bin/docker-" + suite
	}

	return "bin/docker"
}

// DockerProgram returns the path of the unpacked Docker client, which is as old as the daemon.
func (l *Lab) DockerProgram() string {
	return filepath.Join(l.Root, dockerPackages(), "usr", "bin", "docker")
}

// LinkDockerPlugins lets a client with the given DOCKER_CONFIG find buildx, which Docker and Compose build with.
func (l *Lab) LinkDockerPlugins(config string) error {
	plugins := filepath.Join(l.Root, dockerPackages(), "usr", "libexec", "docker", "cli-plugins")
	if err := os.Symlink(plugins, filepath.Join(config, "cli-plugins")); !errors.Is(err, os.ErrExist) {
		return err
	}
	return nil
}

// DockerVersion returns the version of [Lab.Dockerd], or an error if it is not unpacked.
func (l *Lab) DockerVersion(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, l.DockerProgram(), "--version").Output()
	if err != nil {
		return "", fmt.Errorf("%w (run make %s)", err, dockerPackages())
	}

	return parseDockerVersion(out), nil
}

func parseDockerVersion(out []byte) string {
	version, _, _ := strings.Cut(strings.TrimPrefix(string(out), "Docker version "), ",")
	return version
}

// DockerSocket returns the socket of the dockerd beside shoald. Within a fake cloud machine it is /run/docker.sock.
func (h Host) DockerSocket() string { return filepath.Join(h.Run, "docker.sock") }

// DockerLog returns the file with this dockerd's output.
func (h Host) DockerLog() string { return filepath.Join(h.Dir, "dockerd.log") }

func (h Host) dockerDir() string     { return filepath.Join(h.Dir, "docker") }
func (h Host) dockerPIDFile() string { return filepath.Join(h.Dir, "dockerd.pid") }

// dockerCgroup returns the parent of Docker's containers. It is outside Shoal's, which an uninstallation empties.
func (h Host) dockerCgroup() string { return h.cgroup() + "-docker" }

// StartDocker starts dockerd on host n, beside its shoald, and waits until it responds. It has the data of the host's
// previous one. A host that boots does not start it.
func (l *Lab) StartDocker(ctx context.Context, n int) error { return l.StartDockerWith(ctx, n) }

// StartDockerWith is [Lab.StartDocker] with more flags.
func (l *Lab) StartDockerWith(ctx context.Context, n int, flags ...string) error {
	h, err := l.lookupHost(n)
	if err != nil {
		return err
	}
	if _, err := l.DockerVersion(ctx); err != nil {
		return err
	}
	if h.pingDocker(ctx) == nil {
		return fmt.Errorf("dockerd runs on %s already", h.Name)
	}

	keys := map[string]any{
		"pidfile":             h.dockerPIDFile(),
		"cgroup-parent":       h.dockerCgroup(),
		"insecure-registries": []string{Registry},
		"registry-mirrors":    []string{"http://" + Registry},
	}

	settings, err := json.Marshal(keys)
	if err != nil {
		return err
	}

	config := filepath.Join(h.Dir, "dockerd.json")
	if err := os.WriteFile(config, settings, 0o644); err != nil {
		return err
	}
	if err := os.RemoveAll(h.dockerPIDFile()); err != nil { // dockerd would believe a reused PID
		return err
	}

	command := append([]string{l.Dockerd(), "--config-file", config}, flags...)
	exited, err := l.spawn(h.Namespace, h.DockerLog(), command...)
	if err != nil {
		return fmt.Errorf("start dockerd on %s: %w", h.Name, err)
	}

	ctx, cancel := context.WithTimeout(ctx, dockerTimeout)
	defer cancel()

	return waitStarted(ctx, "dockerd on "+h.Name, h.DockerLog(), exited, func(ctx context.Context) error {
		return h.pingDocker(ctx)
	})
}

// pingDocker does not take the Shoal of a fake cloud machine for dockerd.
func (h Host) pingDocker(ctx context.Context) error {
	if dockersocket.IsClaimed(h.DockerSocket(), filepath.Join(h.Run, "shoal", dockersocket.Name)) {
		return errors.New("shoald has Docker's socket")
	}
	return ping(ctx, h.DockerSocket())
}

// StopDocker ends the dockerd of host n with SIGTERM, as systemd would. Its containers end with it.
func (l *Lab) StopDocker(ctx context.Context, n int) error {
	return l.endDocker(ctx, n, syscall.SIGTERM)
}

// KillDocker kills the dockerd of host n with SIGKILL. Its containers run until the next one starts.
func (l *Lab) KillDocker(ctx context.Context, n int) error {
	return l.endDocker(ctx, n, syscall.SIGKILL)
}

func (l *Lab) endDocker(ctx context.Context, n int, s syscall.Signal) error {
	h := l.Host(n)
	data, _ := os.ReadFile(h.dockerPIDFile()) // it is missing after a clean end
	pid, err := strconv.Atoi(strings.TrimSpace(string(data)))
	if err != nil || !isAlive(pid) || !isDaemon(pid) {
		return fmt.Errorf("dockerd does not run on %s", h.Name)
	}

	ctx, cancel := context.WithTimeout(ctx, dockerTimeout)
	defer cancel()

	return endProcess(ctx, "dockerd on "+h.Name, pid, s)
}

// Docker runs Docker's client against the dockerd of host n, like [Lab.Shoal].
func (l *Lab) Docker(ctx context.Context, n int, args ...string) (string, error) {
	return l.runClient(ctx, l.DockerProgram(), l.Host(n).DockerSocket(), args...)
}

// StartDockerSwarm starts dockerd on hosts 1 to nodes and makes a swarm of them. The first hosts are the managers.
//
// On a kernel without IPVS, its services need the endpoint mode dnsrr, and publish ports in host mode.
func (l *Lab) StartDockerSwarm(ctx context.Context, nodes, managers int) error {
	var g errgroup.Group
	for n := 1; n <= nodes; n++ {
		g.Go(func() error { return l.StartDocker(ctx, n) })
	}

	if err := g.Wait(); err != nil {
		return err
	}

	first := l.Host(1).Addr
	if _, err := l.Docker(ctx, 1, "swarm", "init", "--advertise-addr", first); err != nil {
		return err
	}

	for n := 2; n <= nodes; n++ {
		role := "worker"
		if n <= managers {
			role = "manager"
		}

		token, err := l.Docker(ctx, 1, "swarm", "join-token", "-q", role)
		if err != nil {
			return err
		}
		if _, err := l.Docker(ctx, n, "swarm", "join", "--token", token, first); err != nil {
			return err
		}
	}

	return nil
}
