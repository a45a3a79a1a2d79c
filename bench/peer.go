package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// peerPackages are the Debian packages needed to run dockerd on a typical system without installing it. Like Shoal,
// it uses the host's runc.
var peerPackages = []string{
	"docker.io", "containerd", "iptables", "libdevmapper1.02.1",
	"libip4tc2", "libip6tc2", "libxtables12", "libnftnl11", "libnetfilter-conntrack3", "libnfnetlink0",
}

// dockerdWrapper is a script that runs the unpacked dockerd with its own binaries and libraries.
const dockerdWrapper = `#!/bin/sh
root=$(dirname "$0")/root
export PATH="$root/usr/sbin:$root/usr/bin:$PATH"
for lib in "$root"/usr/lib/*-linux-gnu "$root"/lib/*-linux-gnu; do LD_LIBRARY_PATH=$lib:$LD_LIBRARY_PATH; done
export LD_LIBRARY_PATH XTABLES_LIBDIR=$(echo "$root"/usr/lib/*-linux-gnu/xtables)
exec dockerd "$@"
`

// Docker downloads Debian's docker.io into dir, if necessary, and returns it as a Side. The packages are unpacked
// rather than installed, so the host is unchanged and no service starts.
func Docker(ctx context.Context, dir string) (Side, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return Side{}, err
	}

	daemon, stamp := filepath.Join(dir, "dockerd"), filepath.Join(dir, "version")
	if _, err := os.Stat(stamp); errors.Is(err, os.ErrNotExist) {
		if err := fetchDocker(ctx, dir, daemon, stamp); err != nil {
			return Side{}, fmt.Errorf("fetch the peer: %w", err)
		}
	}

	version, err := os.ReadFile(stamp)
	return Side{Name: "Docker " + strings.TrimSpace(string(version)), Daemon: daemon}, err
}

// defaultDockerRoot is created by dockerd even if its data root is elsewhere.
const defaultDockerRoot = "/var/lib/docker"

// PeerCleanup returns a function that removes what the peer leaves in /var/lib/docker. If that directory already
// exists, it belongs to the host's Docker and the function does nothing.
func PeerCleanup() func() error {
	if _, err := os.Stat(defaultDockerRoot); !errors.Is(err, os.ErrNotExist) {
		return func() error { return nil }
	}

	return func() error {
		if err := os.RemoveAll(filepath.Join(defaultDockerRoot, "network")); err != nil {
			return err
		}
		if err := os.Remove(defaultDockerRoot); !errors.Is(err, os.ErrNotExist) {
			return err
		}

		return nil
	}
}

// unpackDebs downloads Debian packages into dir, unpacks them into its subdirectory root, and returns the .deb files.
func unpackDebs(ctx context.Context, dir, root string, packages []string) ([]string, error) {
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(root, 0o755); err != nil {
		return nil, err
	}

	args := append([]string{"download", "-q", "-o", "APT::Sandbox::User=root"}, packages...)
	if err := runCommand(ctx, dir, "apt-get", args...); err != nil {
		return nil, err
	}

	debs, err := filepath.Glob(filepath.Join(dir, "*.deb"))
	if err != nil {
		return nil, err
	}

	for _, d := range debs {
		if err := runCommand(ctx, dir, "dpkg", "-x", d, root); err != nil {
			return nil, err
		}
	}

	return debs, nil
}

func fetchDocker(ctx context.Context, dir, daemon, stamp string) error {
	root := filepath.Join(dir, "root")
	debs, err := unpackDebs(ctx, dir, root, peerPackages)
	if err != nil {
		return err
	}

	// Create the symlinks that update-alternatives would.
	for _, tool := range []string{"iptables", "ip6tables", "iptables-save", "iptables-restore"} {
		link := filepath.Join(root, "usr", "sbin", tool)
		if err := os.Symlink("xtables-nft-multi", link); err != nil {
			return err
		}
	}

	if err := os.WriteFile(daemon, []byte(dockerdWrapper), 0o755); err != nil {
		return err
	}

	out, err := exec.CommandContext(ctx, "dpkg-deb", "-f", findDeb(debs, "docker.io_"), "Version").Output()
	if err != nil {
		return err
	}

	return os.WriteFile(stamp, out, 0o644)
}

func findDeb(debs []string, prefix string) string {
	for _, d := range debs {
		if strings.HasPrefix(filepath.Base(d), prefix) {
			return d
		}
	}
	return prefix
}

func runCommand(ctx context.Context, dir, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}
