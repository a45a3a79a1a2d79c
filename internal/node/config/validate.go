package config

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/release"
)

// maxSocketPathLen is the kernel's limit for the path of a Unix socket.
const maxSocketPathLen = 107

// Validate returns an error for the first invalid setting. It also makes the root directories absolute and fills in
// the defaults that depend on the host.
func (c *Config) Validate() error {
	if len(c.Hosts) == 0 {
		return errors.New(`no hosts to listen on: set "hosts", for example to ["unix:///run/shoal.sock"]`)
	}

	for i, h := range c.Hosts {
		if slices.Contains(c.Hosts[:i], h) {
			return fmt.Errorf("host %q is listed twice", h)
		}

		if strings.HasPrefix(h, "tcp://") {
			if _, err := c.TCPAddr(h); err != nil {
				return err
			}
		} else if path, ok := strings.CutPrefix(h, "unix://"); !ok || path == "" {
			return fmt.Errorf("host %q: give it as unix://PATH or tcp://ADDRESS:PORT", h)
		} else if len(path) > maxSocketPathLen {
			return fmt.Errorf("host %q: give a path of at most %d bytes", h, maxSocketPathLen)
		}
	}

	if _, err := c.ServerTLS(); err != nil {
		return err
	}

	if err := c.validateMetrics(); err != nil {
		return err
	}

	for _, p := range []*string{&c.DataRoot, &c.ExecRoot} {
		if *p == "" {
			return errors.New("data-root and exec-root must not be empty")
		}

		abs, err := filepath.Abs(*p)
		if err != nil {
			return err
		}
		if _, err := os.Stat(abs + "/"); errors.Is(err, syscall.ENOTDIR) {
			return fmt.Errorf("data-root and exec-root must be directories: %w", err)
		}

		*p = abs
	}

	if st, err := os.Stat(c.Pidfile); err == nil && st.IsDir() {
		return fmt.Errorf("pidfile: %q is a directory: give the path of a file", c.Pidfile)
	}

	for _, l := range c.Labels {
		if k, _, ok := strings.Cut(l, "="); !ok || k == "" {
			return fmt.Errorf("bad attribute format: %s: a label is KEY=VALUE", l)
		}
	}

	if _, err := cluster.ParseGenericResources(c.GenericResources); err != nil {
		return err
	}

	for key, v := range map[string]int{"disk-cleanup": c.DiskCleanup, "disk-full": c.DiskFull} {
		if v < 0 || v > 100 {
			return fmt.Errorf("%s: %d: give a percentage of the disk, or 0 for never", key, v)
		}
	}

	if err := c.validateCloud(); err != nil {
		return err
	}
	if err := c.validateLogKeeping(); err != nil {
		return err
	}

	if c.EncryptedPort < 1 || c.EncryptedPort > 65535 {
		return fmt.Errorf("encrypted-port: %d: give a UDP port from 1 to 65535", c.EncryptedPort)
	}
	if c.AsDocker && c.ToolsSocket() == "" {
		return errors.New("as-docker needs a Unix socket: add unix:///run/shoal.sock to hosts")
	}
	if c.DockerPaths != "" && c.DockerPaths != shoalPaths {
		return fmt.Errorf("docker-paths: %q: give %q, or nothing", c.DockerPaths, shoalPaths)
	}
	if c.Firewall != "" && c.Firewall != manageFirewall {
		return fmt.Errorf("firewall: %q: give %q, or nothing", c.Firewall, manageFirewall)
	}

	if c.BIP != "" {
		p, err := netip.ParsePrefix(c.BIP)
		if err != nil || !p.Addr().Is4() || p.Bits() > 29 || p.Addr() != p.Masked().Addr().Next() {
			return fmt.Errorf(
				"bip: %q: give the first address of an IPv4 subnet with its prefix length, such as 10.200.0.1/24",
				c.BIP)
		}
	}

	if c.FixedCIDRv6 != "" {
		p, err := netip.ParsePrefix(c.FixedCIDRv6)
		if err != nil || !p.Addr().Is6() || p.Bits() > 120 {
			return fmt.Errorf("fixed-cidr-v6: %q: give an IPv6 subnet, such as fd00:1::/64", c.FixedCIDRv6)
		}
	}

	if err := c.validateRegistries(); err != nil {
		return err
	}

	for _, p := range c.AddressPools {
		if err := p.Check(); err != nil {
			return fmt.Errorf("default-address-pools: %w", err)
		}
	}

	if _, err := c.RuntimeCommands(); err != nil {
		return err
	}
	if _, err := c.HostConfig(); err != nil {
		return err
	}

	// dockerd accepts these levels too.
	aliases := map[string]string{"": "info", "trace": "debug", "warning": "warn", "fatal": "error", "panic": "error"}
	c.LogLevel = cmp.Or(aliases[c.LogLevel], c.LogLevel)
	if err := new(slog.Level).UnmarshalText([]byte(c.LogLevel)); err != nil {
		return fmt.Errorf("log level %q: choose debug, info, warn or error", c.LogLevel)
	}

	return c.setHostDefaults()
}

// validateRegistries checks the mirrors and insecure registries, and strips the scheme from the latter.
func (c *Config) validateRegistries() error {
	for _, m := range c.RegistryMirrors {
		u, err := url.Parse(m)
		switch {
		case err == nil && u.User != nil:
			return fmt.Errorf("invalid mirror: username/password not allowed in URI %q", u.Redacted())
		case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https":
			return fmt.Errorf("invalid mirror: %q is not an http or https URL", m)
		case u.RawQuery != "" || u.Fragment != "":
			c.warnings = append(c.warnings, fmt.Sprintf("mirror %q: its query or fragment is ignored", m))
		}
	}

	for i, r := range c.InsecureRegistries {
		scheme, rest, ok := strings.Cut(r, "://")
		if ok && (strings.EqualFold(scheme, "http") || strings.EqualFold(scheme, "https")) {
			c.warnings = append(c.warnings, fmt.Sprintf("insecure registry %s should not contain '%s://'", r, scheme))
			r = strings.TrimSuffix(rest, "/")
			c.InsecureRegistries[i] = r
		}

		if host, _, err := net.SplitHostPort(r); strings.Contains(r, "://") || err == nil && host == "" {
			return fmt.Errorf("insecure registry %q: give it as HOST or HOST:PORT", r)
		}
	}

	return c.validateCredentialHelpers()
}

// setHostDefaults fills in the cgroup parent and the paths of helper binaries, and checks that the shim exists.
func (c *Config) setHostDefaults() error {
	if c.CgroupParent == "" {
		c.CgroupParent = "/shoal"
		if _, err := os.Stat("/run/systemd/system"); err == nil { // sd_booted(3)
			c.CgroupParent = "shoal.slice"
		}
	}

	if c.Runtime == "" {
		c.Runtime, _ = release.Runc.Find()
	}

	binaries := map[*string]string{
		&c.Shim:         "containerd-shim-shoal-v1",
		&c.ClientPath:   "shoal",
		&c.InitPath:     "shoal-init",
		&c.Encrypter:    "shoal-wireguard",
		&c.EdgePath:     "shoal-edge",
		&c.BuildKitPath: "shoal-buildkit",
	}
	for path, name := range binaries {
		if *path != "" {
			continue
		}

		self, err := os.Executable()
		if err != nil {
			return err
		}

		*path = filepath.Join(filepath.Dir(self), name)
	}

	if _, err := os.Stat(c.Shim); err != nil {
		return fmt.Errorf("the shim is missing: %w: install it beside shoald or set \"shim\"", err)
	}

	return nil
}
