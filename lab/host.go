package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// readyTimeout limits a daemon's startup, which is slow with a cold page cache.
	readyTimeout = 30 * time.Second
	// bootTimeout limits the start of a host, whose first boot may install Shoal and try a build.
	bootTimeout = 2 * time.Minute
	// killTimeout limits the wait for killed processes to exit and leave their cgroups.
	killTimeout = 15 * time.Second
)

// daemonConfig is a host's daemon.json. But for edge-path, it uses only keys that dockerd knows too.
type daemonConfig struct {
	Hosts              []string `json:"hosts"`
	DataRoot           string   `json:"data-root"`
	ExecRoot           string   `json:"exec-root"`
	PIDFile            string   `json:"pidfile"`
	InsecureRegistries []string `json:"insecure-registries"`
	RegistryMirrors    []string `json:"registry-mirrors"`
	CgroupParent       string   `json:"cgroup-parent,omitempty"`
	LogLevel           string   `json:"log-level"`
	Labels             []string `json:"labels"`
	Runtime            string   `json:"default-runtime,omitempty"`
	EdgePath           string   `json:"edge-path,omitempty"`
}

// writeConfig creates a host's directories and writes its daemon.json.
func writeConfig(h Host, o Options) error {
	for _, d := range []string{h.Dir, h.Data, h.Run} {
		if err := os.MkdirAll(d, 0o711); err != nil {
			return err
		}
	}

	if h.bindPath() != h.Socket {
		if err := os.Symlink(h.bindPath(), h.Socket); err != nil {
			return err
		}
	}

	c := daemonConfig{
		Hosts:              []string{"unix://" + h.bindPath()},
		DataRoot:           h.Data,
		ExecRoot:           h.Run,
		PIDFile:            h.PIDFile,
		InsecureRegistries: []string{Registry},
		RegistryMirrors:    []string{"http://" + Registry},
		CgroupParent:       h.cgroup(),
		LogLevel:           o.LogLevel,
		Runtime:            o.Runtimes[h.N],
		EdgePath:           o.EdgePath,
		Labels:             []string{"lab.host=" + h.Name},
	}

	if o.Systemd {
		c.CgroupParent = "" // the daemon's default is a slice
		if err := os.Mkdir(h.systemdDir(), 0o755); err != nil {
			return err
		}
	}

	data, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}

	return os.WriteFile(h.Config, append(data, '\n'), 0o644)
}

// startDaemon starts a host's daemon and waits until it responds. The host's namespace must exist.
func (l *Lab) startDaemon(ctx context.Context, h Host) error {
	return l.startProgram(ctx, h, func(ctx context.Context) error { return ping(ctx, h.Socket) })
}

// startProgram starts a host's daemon, or what stands in for it, and waits until ready returns nil.
func (l *Lab) startProgram(ctx context.Context, h Host, ready func(context.Context) error) error {
	daemon, err := l.daemonPath(h)
	if err != nil {
		return err
	}
	if _, err := os.Stat(nsPath(h.Namespace)); err != nil {
		return fmt.Errorf("network namespace of %s: %w", h.Name, err)
	}

	args := h.wrapForVariant([]string{daemon, "--config-file", h.Config})
	if h.isSmallServer() {
		args = h.wrapForSmallServer(args)
	}
	if h.HasSystemd() {
		args, err = l.wrapForSystemd(h, args)
		if err != nil {
			return err
		}
	}

	exited, err := l.spawn(h.Namespace, h.Log, args...)
	if err != nil {
		return fmt.Errorf("start %s on %s: %w", filepath.Base(daemon), h.Name, err)
	}

	ctx, cancel := context.WithTimeout(ctx, bootTimeout)
	defer cancel()

	return waitStarted(ctx, filepath.Base(daemon)+" on "+h.Name, h.Log, exited, ready)
}

// waitStarted waits until ready returns nil for the program called name. An error quotes the end of its log.
func waitStarted(ctx context.Context, name, log string, exited <-chan error, ready func(context.Context) error) error {
	err := Wait(ctx, name+" answers", func(ctx context.Context) error {
		select {
		case err := <-exited:
			return GiveUp(fmt.Errorf("process exited: %v", err))
		default:
			return ready(ctx)
		}
	})
	if err != nil {
		return fmt.Errorf("%w\nThe end of %s:\n%s", err, log, tail(log, 30))
	}

	return nil
}

// daemonFile returns the path of an optional file that names a binary to run instead of shoald.
func (h Host) daemonFile() string { return filepath.Join(h.Dir, "daemon") }

// daemonPath returns the daemon binary to run on h.
func (l *Lab) daemonPath(h Host) (string, error) {
	if other, err := os.ReadFile(h.daemonFile()); err == nil {
		return string(other), nil
	} else if !errors.Is(err, os.ErrNotExist) {
		return "", err
	}

	shoald := l.Shoald
	if !filepath.IsAbs(shoald) {
		shoald = filepath.Join(l.Root, shoald)
	}

	if _, err := os.Stat(shoald); err != nil {
		return "", fmt.Errorf("no daemon to start: %w (run make build)", err)
	}

	return shoald, nil
}

// spawn starts a background process in a namespace, marked with hostMarker. It runs in a new session and appends its
// output to log. The channel receives a non-nil error when it exits.
func (l *Lab) spawn(namespace, log string, args ...string) (<-chan error, error) {
	return l.spawnWithEnv([]string{hostMarker + "=" + portName(namespace)}, namespace, log, args...)
}

// spawnWithEnv works like spawn, but adds env instead of the marker.
func (l *Lab) spawnWithEnv(env []string, namespace, log string, args ...string) (<-chan error, error) {
	// The process must outlive the caller, so its context is never canceled.
	return l.detach(command(context.Background(), namespace, args...), env, log)
}

// detach starts cmd in a new session, with env added to its environment and its output appended to log.
func (l *Lab) detach(cmd *exec.Cmd, env []string, log string) (<-chan error, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer out.Close()

	cmd.Dir = l.Root
	cmd.Stdout, cmd.Stderr = out, out
	cmd.Env = append(daemonEnv(), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return nil, err
	}

	exited := make(chan error, 1)
	go func() { exited <- exitReason(cmd) }()
	return exited, nil
}

// exitReason waits for cmd and returns how it exited. The result is never nil.
func exitReason(cmd *exec.Cmd) error {
	if err := cmd.Wait(); err != nil {
		return err
	}
	return errors.New("exit status 0")
}

// daemonEnv returns the environment without DOCKER_* and NOTIFY_SOCKET.
func daemonEnv() []string {
	// No output may depend on the age of the commit, or on whether this machine has a reboot due.
	env := []string{"SHOAL_HOST_REMINDERS=off"}
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "DOCKER_") && !strings.HasPrefix(v, "NOTIFY_SOCKET=") {
			env = append(env, v)
		}
	}
	return env
}

// ping calls /_ping on the Engine API at socket.
func ping(ctx context.Context, socket string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	if target, err := os.Readlink(socket); err == nil {
		socket = target // the symlink's path may be too long for a socket address
	}

	c := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/_ping", nil)
	if err != nil {
		return err
	}

	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if _, err := io.Copy(io.Discard, io.LimitReader(resp.Body, 1<<10)); err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("/_ping: %s", resp.Status)
	}

	return nil
}

// DaemonPID returns the PID of host n's daemon, or an error if it is not running.
func (l *Lab) DaemonPID(n int) (int, error) {
	h, err := l.lookupHost(n)
	if err != nil {
		return 0, err
	}

	data, err := os.ReadFile(h.PIDFile)
	if err != nil {
		return 0, fmt.Errorf("shoald on %s does not run: %w", h.Name, err)
	}

	pid, err := strconv.Atoi(strings.TrimSpace(string(data)))
	if err != nil {
		return 0, fmt.Errorf("%s: %w", h.PIDFile, err)
	}

	// After a crash, the PID may have been reused.
	if !isAlive(pid) || !isDaemon(pid) {
		return 0, fmt.Errorf("shoald on %s does not run (process %d is gone)", h.Name, pid)
	}

	return pid, nil
}

// processScope returns the scope that selects the host's processes.
func (h Host) processScope() (processScope, error) {
	s := processScope{cgroup: h.cgroup(), markers: []string{h.Name}}
	ino, err := namespaceInode(h.Namespace)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return s, err
	}

	if err == nil {
		s.namespaces = []uint64{ino}
	}

	return s, nil
}

// Kill simulates a power failure of host n. It cuts the link first, so that peers see no FIN or RST, then kills the
// host's processes and removes its mounts.
func (l *Lab) Kill(ctx context.Context, n int) error {
	h, err := l.lookupHost(n)
	if err != nil {
		return err
	}
	if h.isOff() {
		return fmt.Errorf("host %d is off already: make lab-start NODE=%d boots it", n, n)
	}
	if err := setLink(ctx, h.Namespace, false); err != nil {
		return err
	}
	if err := os.WriteFile(h.offFile(), nil, 0o644); err != nil {
		return err
	}

	return h.powerOff(ctx)
}

// powerOff kills the host's processes and removes the state that does not survive a power failure.
func (h Host) powerOff(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()

	s, err := h.processScope()
	if err != nil {
		return err
	}
	if err := killAll(ctx, s); err != nil {
		return err
	}
	if err := killAll(ctx, processScope{cgroup: h.dockerCgroup()}); err != nil {
		return err
	}
	if err := unmountBelow(h.Run, h.Data); err != nil {
		return err
	}
	if err := removeCgroups(ctx, h.cgroup()); err != nil {
		return err
	}
	if err := removeCgroups(ctx, h.dockerCgroup()); err != nil {
		return err
	}

	return os.RemoveAll(h.Run)
}

func (h Host) isOff() bool {
	_, err := os.Stat(h.offFile())
	return err == nil
}

// Start boots host n after [Lab.Kill], with its old data and a new network namespace. If the host is on and only its
// daemon has died, Start restarts the daemon as systemd would and leaves the containers alone.
func (l *Lab) Start(ctx context.Context, n int) error {
	h, err := l.lookupHost(n)
	if err != nil {
		return err
	}
	if pid, err := l.DaemonPID(n); err == nil && !h.isOff() {
		return fmt.Errorf("host %d is running: its shoald is process %d", n, pid)
	}

	if h.isOff() {
		if err := h.boot(ctx); err != nil {
			return err
		}
	}

	return l.startDaemon(ctx, h)
}

// Boot replaces host n, which must be off, with a new machine with an empty disk. It runs program in place of shoald
// and waits until ready returns nil.
func (l *Lab) Boot(ctx context.Context, n int, program string, ready func(context.Context) error) error {
	h, err := l.lookupHost(n)
	if err != nil {
		return err
	}
	if !h.isOff() {
		return fmt.Errorf("host %d has power", n)
	}
	if err := os.RemoveAll(h.Data); err != nil {
		return err
	}
	if err := os.RemoveAll(h.dockerDir()); err != nil {
		return err
	}
	if err := os.Mkdir(h.Data, 0o711); err != nil {
		return err
	}
	if err := os.WriteFile(h.daemonFile(), []byte(program), 0o644); err != nil {
		return err
	}
	if err := h.boot(ctx); err != nil {
		return err
	}

	return l.startProgram(ctx, h, ready)
}

// boot recreates the host's network and runtime directory and marks the host as on.
func (h Host) boot(ctx context.Context) error {
	if err := removeNamespace(ctx, h.Namespace); err != nil {
		return err
	}
	if err := os.MkdirAll(h.Run, 0o711); err != nil {
		return err
	}
	if h.variant() == UserNamespace {
		if err := h.createUserNamespace(ctx); err != nil {
			return err
		}
	}
	if err := createHostNetwork(ctx, h.Namespace, h.Addr); err != nil {
		return err
	}
	if err := h.moveHome(ctx); err != nil {
		return err
	}
	if h.isSmallServer() {
		if err := h.bootSmallServer(ctx); err != nil {
			return err
		}
	}
	if h.variant() == UserNamespace {
		if err := h.shiftOwners(); err != nil {
			return err
		}
	}
	if err := os.Remove(h.offFile()); err != nil && !os.IsNotExist(err) {
		return err
	}

	return nil
}

// Cut disconnects host n from the network. Its processes keep running.
func (l *Lab) Cut(ctx context.Context, n int) error { return l.setHostLink(ctx, n, false) }

// Heal undoes [Lab.Cut].
func (l *Lab) Heal(ctx context.Context, n int) error { return l.setHostLink(ctx, n, true) }

func (l *Lab) setHostLink(ctx context.Context, n int, up bool) error {
	h, err := l.lookupHost(n)
	if err != nil {
		return err
	}
	if h.isOff() {
		return fmt.Errorf("host %d is off: make lab-start NODE=%d boots it and restores its link", n, n)
	}
	return setLink(ctx, h.Namespace, up)
}
