package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// soloPrefix starts the name of a Solo's namespace. [Lab.Down] leaves these alone.
const soloPrefix = namespacePrefix + "solo-"

// soloRegistry is the address of a Solo's registry. Loopback registries need no TLS by default.
const soloRegistry = "127.0.0.1:5000"

// soloAddr is the address of a Solo's eth0, which is not connected to anything.
const soloAddr = "198.18.1.1"

// Solo is a standalone host for single-engine tests. It has its own network namespace, directories, cgroup and
// registry, which also mirrors docker.io. It is not connected to any other host, so any number can run at once, even
// next to a lab.
type Solo struct {
	Host
	Registry string // host and port, as used in image names
	lab      *Lab
	cgroup   string
	exited   <-chan error // of the latest daemon
}

// NewSolo creates a standalone host and starts shoald on it. name must be unique on the machine and at most twelve
// characters long. settings holds extra keys for daemon.json. The caller must call Close, even after an error.
func (l *Lab) NewSolo(ctx context.Context, name string, settings map[string]any) (*Solo, error) {
	dir := filepath.Join(os.TempDir(), "solo-"+name)
	s := &Solo{
		lab:      l,
		Registry: soloRegistry,
		cgroup:   "/" + soloPrefix + name, // a parent that all share would be left behind
		Host: Host{
			Name:      "solo-" + name,
			Namespace: soloPrefix + name,
			Addr:      soloAddr,
			Dir:       dir,
			Socket:    filepath.Join(dir, "s.sock"),
			Log:       filepath.Join(dir, "shoald.log"),
			PIDFile:   filepath.Join(dir, "pid"),
			Data:      filepath.Join(dir, "data"),
			Run:       filepath.Join(dir, "r"),
			Config:    filepath.Join(dir, "daemon.json"),
		},
	}
	if _, err := os.Stat(nsPath(s.Namespace)); err == nil {
		return s, fmt.Errorf("there is a network namespace %s already", s.Namespace)
	}

	for _, d := range []string{s.Data, s.Run} {
		if err := os.MkdirAll(d, 0o711); err != nil {
			return s, err
		}
	}

	if err := createNamespace(ctx, s.Namespace); err != nil {
		return s, err
	}

	n := "-n " + s.Namespace
	// Use a veth pair with both ends in the namespace, because not every kernel has dummy interfaces.
	err := ip(ctx,
		n+" link add eth0 type veth peer name end",
		n+" addr add "+soloAddr+"/24 dev eth0",
		n+" link set eth0 up",
		n+" link set end up")
	if err != nil {
		return s, err
	}
	if err := s.startRegistry(ctx); err != nil {
		return s, err
	}
	if err := s.Configure(settings); err != nil {
		return s, err
	}

	return s, s.Start(ctx)
}

// Configure writes daemon.json with the host's paths and mirror, overridden by settings.
func (s *Solo) Configure(settings map[string]any) error {
	all := map[string]any{
		"hosts":            []string{"unix://" + s.Socket},
		"data-root":        s.Data,
		"exec-root":        s.Run,
		"pidfile":          s.PIDFile,
		"cgroup-parent":    s.cgroup,
		"registry-mirrors": []string{"http://" + s.Registry},
	}
	for k, v := range settings {
		all[k] = v
	}

	data, err := json.MarshalIndent(all, "", "  ")
	if err != nil {
		return err
	}

	return os.WriteFile(s.Config, append(data, '\n'), 0o644)
}

// Start starts the daemon and waits until it responds.
func (s *Solo) Start(ctx context.Context) error {
	exited, err := s.spawn(s.Log, filepath.Join(s.lab.Root, s.lab.Shoald), "--config-file", s.Config)
	if err != nil {
		return err
	}

	s.exited = exited
	return s.waitReady(ctx, "shoald", s.Log, exited, func(ctx context.Context) error { return ping(ctx, s.Socket) })
}

func (s *Solo) startRegistry(ctx context.Context) error {
	log := filepath.Join(s.Dir, "registry.log")
	exited, err := s.spawn(log, filepath.Join(s.lab.Root, "bin", "lab"), "registry",
		"-listen", s.Registry, "-images", filepath.Join(s.lab.Root, s.lab.Images))
	if err != nil {
		return err
	}

	return s.waitReady(ctx, "the registry", log, exited, func(ctx context.Context) error {
		c, err := Dial(ctx, s.Namespace, "tcp", s.Registry)
		if err != nil {
			return err
		}

		return c.Close()
	})
}

// spawn starts a process without hostMarker, so that removing a lab does not kill it.
func (s *Solo) spawn(log string, args ...string) (<-chan error, error) {
	return s.lab.spawnWithEnv(nil, s.Namespace, log, args...)
}

// waitReady waits until probe succeeds. If the process exits or times out, the error includes the end of its log.
func (s *Solo) waitReady(
	ctx context.Context,
	what, log string,
	exited <-chan error,
	probe func(context.Context) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	err := Wait(ctx, what+" on "+s.Name+" answers", func(ctx context.Context) error {
		select {
		case err := <-exited:
			return GiveUp(fmt.Errorf("process exited: %v", err))
		default:
			return probe(ctx)
		}
	})
	if err != nil {
		return fmt.Errorf("%w\nThe end of %s:\n%s", err, log, tail(log, 30))
	}

	return nil
}

// Cgroup returns the parent cgroup of the host's containers.
func (s *Solo) Cgroup() string { return s.cgroup }

// Signal sends the daemon a signal.
func (s *Solo) Signal(sig syscall.Signal) error {
	data, err := os.ReadFile(s.PIDFile)
	if err != nil {
		return err
	}

	var pid int
	if _, err := fmt.Sscan(strings.TrimSpace(string(data)), &pid); err != nil {
		return fmt.Errorf("%s: %w", s.PIDFile, err)
	}

	return syscall.Kill(pid, sig)
}

// Stop sends the running daemon a signal, and waits until its process has exited. The daemon closes its socket and
// removes its pidfile earlier, while it may still hold locks that its successor needs.
func (s *Solo) Stop(ctx context.Context, sig syscall.Signal) error {
	if err := s.Signal(sig); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	select {
	case <-s.exited:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("shoald on %s does not exit: %w\nThe end of %s:\n%s", s.Name, ctx.Err(), s.Log, tail(s.Log, 30))
	}
}

// Command returns a command line that runs args in the host's network namespace.
func (s *Solo) Command(args ...string) []string {
	return append([]string{"nsenter", "--net=" + nsPath(s.Namespace)}, args...)
}

// Close kills the host's processes and removes its mounts, cgroups, namespace and files.
func (s *Solo) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*killTimeout)
	defer cancel()

	all := processScope{cgroup: s.cgroup}
	if ino, err := namespaceInode(s.Namespace); err == nil {
		all.namespaces = []uint64{ino}
	}

	err := killAll(ctx, all)
	if err == nil {
		err = unmountBelow(s.Dir)
	}

	if err == nil {
		err = removeCgroups(ctx, s.cgroup)
	}

	if _, statErr := os.Stat(nsPath(s.Namespace)); statErr == nil {
		err = errors.Join(err, ip(ctx, "netns del "+s.Namespace))
	}
	if err != nil {
		return err // RemoveAll must not descend into leftover mounts
	}

	return os.RemoveAll(s.Dir)
}
