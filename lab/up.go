package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// Options configures a new lab. The zero value creates three hosts.
type Options struct {
	Nodes    int
	LogLevel string // the daemons' log level; "info" if empty
	// Daemons maps host numbers to the absolute path of a daemon to run instead of shoald, for comparisons. It is
	// started with --config-file and a file that dockerd accepts.
	Daemons map[int]string
	// Runtimes maps host numbers to the OCI runtime that shoald uses instead of its default.
	Runtimes map[int]string
	// EdgePath is the program that the daemons run instead of bin/shoal-edge, which all labs share.
	EdgePath string
	// Off leaves the hosts powered off, to be started with [Lab.Boot].
	Off bool
	// Homes lists the hosts behind each NAT router, from home 1 on. They do not have their [Host].Addr.
	Homes [][]int
	// Small, if set, makes every host a small server.
	Small *SmallServer
	// Systemd makes every host boot Debian 13, whose systemd starts the daemon and manages the cgroups.
	Systemd bool
	// Variants maps host numbers to the kind of machine that they imitate.
	Variants map[int]Variant
}

// Up removes any existing lab, creates the network, registry and hosts, and waits until every daemon responds. It
// does not create a swarm. On failure it leaves the partial lab for inspection; [Lab.Down] removes it.
func (l *Lab) Up(ctx context.Context, o Options) error {
	if o.Nodes == 0 {
		o.Nodes = 3
	}

	if o.Nodes < 1 || o.Nodes > maxNodes {
		return fmt.Errorf("a lab has 1 to %d hosts, not %d", maxNodes, o.Nodes)
	}

	if o.LogLevel == "" {
		o.LogLevel = "info"
	}

	unlock, err := lockLab(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	if err := l.downLocked(ctx); err != nil {
		return fmt.Errorf("remove the previous lab: %w", err)
	}
	if err := os.MkdirAll(l.runDir(), 0o711); err != nil {
		return err
	}

	// This file lets Down in another clone find our directory.
	if err := os.WriteFile(filepath.Join(l.runDir(), "lab"), []byte(l.Dir()), 0o644); err != nil {
		return err
	}
	if err := os.MkdirAll(l.Dir(), 0o755); err != nil {
		return err
	}

	hosts := make([]Host, o.Nodes)
	for i := range hosts {
		hosts[i] = l.Host(i + 1)
		if err := writeConfig(hosts[i], o); err != nil {
			return err
		}

		if o.Small != nil {
			if err := hosts[i].createSmallServer(ctx, *o.Small); err != nil {
				return err
			}
		}

		if v := o.Variants[i+1]; v != "" {
			if err := os.WriteFile(hosts[i].variantFile(), []byte(v), 0o644); err != nil {
				return err
			}
		}

		if d := o.Daemons[i+1]; d != "" {
			if err := os.WriteFile(hosts[i].daemonFile(), []byte(d), 0o644); err != nil {
				return err
			}
		}
	}

	if err := createFabric(ctx); err != nil {
		return err
	}
	if err := l.createHomes(ctx, o.Homes); err != nil {
		return err
	}

	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return createHostNetwork(ctx, ClientNamespace, ClientAddr) })
	g.Go(func() error {
		if err := createHostNetwork(ctx, RegistryNamespace, registryAddr); err != nil {
			return err
		}

		return l.startRegistry(ctx)
	})
	for _, h := range hosts {
		g.Go(func() error {
			if o.Off {
				return os.WriteFile(h.offFile(), nil, 0o644)
			}
			if err := h.boot(ctx); err != nil {
				return err
			}

			return l.startDaemon(ctx, h)
		})
	}

	return g.Wait()
}

// Down removes the processes, mounts, cgroups, namespaces and files of the machine's lab, even a partial one or that
// of another clone. Without a lab it does nothing. Labs that are running apart stay.
func (l *Lab) Down(ctx context.Context) error {
	unlock, err := lockLab(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	if err := l.downLocked(ctx); err != nil {
		return err
	}

	return l.removeAbandoned(ctx)
}

// downLocked implements Down. The caller must hold the lock from lockLab.
func (l *Lab) downLocked(ctx context.Context) error {
	names, err := listNamespaces()
	if err != nil {
		return err
	}

	s := processScope{cgroup: CgroupRoot(), markers: []string{""}}
	for _, n := range names {
		if ino, err := namespaceInode(n); err == nil {
			s.namespaces = append(s.namespaces, ino)
		}
	}

	killCtx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()

	if err := killAll(killCtx, s); err != nil {
		return err
	}

	dirs, err := labDirs()
	if err != nil {
		return err
	}

	// runRoot itself stays mounted: it is what keeps a lab apart from others.
	runDirs, err := filepath.Glob(filepath.Join(runRoot, "*"))
	if err != nil {
		return err
	}

	dirs = append(dirs, l.Dir())
	if err := unmountBelow(append(runDirs, dirs...)...); err != nil {
		return err
	}

	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		// Remove the fabric last, because removeNamespace deletes each host's veth through it.
		for _, n := range names {
			if n != fabricNamespace {
				if err := removeNamespace(gctx, n); err != nil {
					return err
				}
			}
		}

		return removeNamespace(gctx, fabricNamespace)
	})
	g.Go(func() error {
		ctx, cancel := context.WithTimeout(gctx, killTimeout)
		defer cancel()
		return removeCgroups(ctx, CgroupRoot())
	})
	for _, d := range dirs {
		g.Go(func() error { return os.RemoveAll(d) })
	}

	if err := g.Wait(); err != nil {
		return err
	}

	return removeRunDirs()
}

// labDirs returns the .lab directories of all clones that have a lab registered under runRoot.
func labDirs() ([]string, error) {
	files, err := filepath.Glob(filepath.Join(runRoot, "*", "lab"))
	if err != nil {
		return nil, err
	}

	var dirs []string
	for _, f := range files {
		data, err := os.ReadFile(f)
		if err != nil {
			return nil, err
		}

		// The caller deletes these, so accept only paths that look like a lab's.
		if d := strings.TrimSpace(string(data)); filepath.IsAbs(d) && strings.HasPrefix(filepath.Base(d), dirPrefix) {
			dirs = append(dirs, d)
		}
	}

	return dirs, nil
}

// removeRunDirs empties runRoot except for the lock file, which another process may be waiting on.
func removeRunDirs() error {
	entries, err := os.ReadDir(runRoot)
	if err != nil {
		return err
	}

	for _, e := range entries {
		if e.IsDir() {
			if err := os.RemoveAll(filepath.Join(runRoot, e.Name())); err != nil {
				return err
			}
		}
	}

	return nil
}

var errNotRoot = errors.New("the lab needs root to create network namespaces and containers: run it with sudo")

// lockLab takes the machine-wide lock that serializes Up and Down. It waits for at most a minute.
func lockLab(ctx context.Context) (unlock func(), err error) {
	if os.Geteuid() != 0 {
		return nil, errNotRoot
	}
	if err := os.MkdirAll(runRoot, 0o711); err != nil {
		return nil, err
	}

	f, err := os.OpenFile(filepath.Join(runRoot, "lock"), os.O_CREATE|os.O_RDWR|syscall.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	err = Wait(ctx, "another command is making or removing the lab", func(context.Context) error {
		return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	})
	if err != nil {
		f.Close()
		return nil, err
	}

	return func() { f.Close() }, nil
}

// Status is the state of one host.
type Status struct {
	Host  Host
	State string // "up", "cut" (no link), "off" (no power), "daemon dead" or "half made"
	PID   int    // the daemon's PID, or 0 if it is not running
}

// Status returns the state of every host, without contacting the daemons.
func (l *Lab) Status(ctx context.Context) ([]Status, error) {
	hosts, err := l.Hosts()
	if err != nil {
		return nil, err
	}

	var all []Status
	for _, h := range hosts {
		all = append(all, l.hostStatus(ctx, h))
	}

	return all, nil
}

func (l *Lab) hostStatus(ctx context.Context, h Host) Status {
	if h.isOff() {
		return Status{Host: h, State: "off"}
	}

	up, err := linkUp(ctx, h.Namespace)
	if err != nil {
		return Status{Host: h, State: "half made"}
	}

	pid, err := l.DaemonPID(h.N)
	if err != nil {
		return Status{Host: h, State: "daemon dead"}
	}
	if !up {
		return Status{Host: h, State: "cut", PID: pid}
	}

	return Status{Host: h, State: "up", PID: pid}
}

// CheckBuilt returns an error if a build output or system tool that the lab needs is missing.
func (l *Lab) CheckBuilt() error {
	for _, f := range []string{
		"bin/shoal", "bin/shoald", "bin/containerd-shim-shoal-v1", "bin/shoal-init", "bin/shoal-wireguard",
		"bin/shoal-buildkit", "bin/shoal-edge", "bin/lab", "bin/images",
	} {
		if _, err := os.Stat(filepath.Join(l.Root, f)); err != nil {
			return fmt.Errorf("%w (run make build images)", err)
		}
	}

	for _, p := range []string{"ip", "nsenter", "unshare", "nft", "runc"} {
		if _, err := exec.LookPath(p); err != nil {
			return fmt.Errorf("%w (make prereqs installs it)", err)
		}
	}

	return nil
}
