// Package config holds the daemon's settings, read from daemon.json and the command line.
//
// It decides which settings are valid and which can be reloaded. A [Config] is plain data: the package starts nothing
// and writes no file. Swarm-wide settings are not here; they are records in the store.
package config

import (
	"cmp"
	"encoding/json"
	"flag"
	"log/slog"
	"net/netip"
	"path/filepath"
	"strings"

	"shoal.dev/shoal/internal/edge/cloud"
	"shoal.dev/shoal/internal/lib/dockersocket"
	"shoal.dev/shoal/internal/network/overlay"
)

// Config holds a daemon's settings. Its JSON keys match Docker's daemon.json wherever Docker has the setting.
type Config struct {
	// Hosts lists the Engine API's addresses, as unix://PATH or tcp://ADDRESS:PORT.
	Hosts []string `json:"hosts"`

	// TLS enables TLS on TCP hosts, with TLSCert and TLSKey. TLSVerify implies it and also requires a client
	// certificate signed by TLSCACert. Plain TCP is allowed only if TLS is explicitly false.
	TLS       *bool  `json:"tls"`
	TLSVerify bool   `json:"tlsverify"`
	TLSCACert string `json:"tlscacert"`
	TLSCert   string `json:"tlscert"`
	TLSKey    string `json:"tlskey"`

	// DataRoot holds images, containers and the swarm's state.
	DataRoot string `json:"data-root"`
	// ExecRoot holds state that a reboot discards: sockets, mounts and namespaces. Socket paths have a length limit,
	// so keep it short.
	ExecRoot string `json:"exec-root"`
	// Pidfile, if set, is written at startup and removed on exit.
	Pidfile string `json:"pidfile"`

	// LogLevel is debug, info, warn or error. Debug overrides it and shows in `info`.
	LogLevel string `json:"log-level"`
	Debug    bool   `json:"debug"`

	// Labels are the engine labels, as KEY=VALUE.
	Labels []string `json:"labels"`
	// GenericResources lists resources that tasks can reserve, as KIND=NUMBER or KIND=NAME.
	GenericResources []string `json:"node-generic-resources"`

	// DiskCleanup and DiskFull are usage thresholds of DataRoot's disk, in percent; 0 disables them. Above
	// DiskCleanup, images unused for a day are removed. Above DiskFull, the node takes no new tasks. Both apply only
	// in a swarm.
	DiskCleanup int `json:"disk-cleanup"`
	DiskFull    int `json:"disk-full"`
	// RebootCommand is the program and the arguments for `shoal node reboot`.
	RebootCommand []string `json:"reboot-command"`

	// HistorySize limits the disk space of the metrics history; "0" keeps none.
	HistorySize string `json:"history-size"`
	// MetricsAddr, if set, serves /metrics for Prometheus. Beyond loopback it needs a bearer token in MetricsTokenFile.
	MetricsAddr      string `json:"metrics-addr"`
	MetricsTokenFile string `json:"metrics-token-file"`

	// InsecureRegistries lists the registries without TLS, as HOST[:PORT].
	InsecureRegistries []string `json:"insecure-registries"`
	// RegistryMirrors lists URLs to try before docker.io.
	RegistryMirrors []string `json:"registry-mirrors"`
	// CredentialHelpers names, by a pattern of registries, the helper that gives this node a login.
	CredentialHelpers map[string]string `json:"credential-helpers"`
	// Proxies override the daemon's environment. They do not apply to containers.
	Proxies struct {
		HTTP    string `json:"http-proxy"`
		HTTPS   string `json:"https-proxy"`
		NoProxy string `json:"no-proxy"`
	} `json:"proxies"`

	// Builder limits builds and their cache; see [Config.BuildCap] and [Config.BuildCachePolicy].
	Builder json.RawMessage `json:"builder"`

	// CgroupParent is the parent of containers' cgroups: a path, managed by runc, or a slice, managed by systemd. The
	// default is shoal.slice under systemd and /shoal otherwise.
	CgroupParent string `json:"cgroup-parent"`
	// Runtime is the OCI runtime binary. The default is shoal-runc beside the daemon, or else the host's runc.
	Runtime string `json:"runtime"`
	// Shim is the path of containerd-shim-shoal-v1, by default next to shoald.
	Shim string `json:"shim"`
	// ContainersPerShim is the most containers that share a shim process.
	ContainersPerShim int `json:"containers-per-shim"`

	// LogDriver and LogOpts apply to containers that specify no log driver. The default is json-file.
	LogDriver string            `json:"log-driver"`
	LogOpts   map[string]string `json:"log-opts"`
	// LogKeepSize and LogKeepDays bound the kept logs of tasks; see [Config.DiskBudget].
	LogKeepSize string `json:"log-keep-size"`
	LogKeepDays int    `json:"log-keep-days"`
	// Init is the default for --init. InitPath is the init binary, by default shoal-init next to shoald.
	Init     bool   `json:"init"`
	InitPath string `json:"init-path"`

	// BIP is the host's address on the default bridge, such as 10.200.0.1/24. If empty, a free subnet is chosen.
	BIP string `json:"bip"`
	// IPv6 enables IPv6 on the default bridge, which also carries the outbound traffic of tasks. FixedCIDRv6 is its
	// subnet, by default a unique local one (RFC 4193) derived from the engine ID.
	IPv6        bool   `json:"ipv6"`
	FixedCIDRv6 string `json:"fixed-cidr-v6"`
	// Firewall is "" or "manage". With "manage", Shoal lets container traffic past the defaults of other firewalls.
	Firewall string `json:"firewall"`
	// DockerPaths is "" or "shoal". With "shoal", a bind of Docker's socket or data directory gets Shoal's even on a
	// host that has Docker's.
	DockerPaths string `json:"docker-paths"`
	// AsDocker serves the API at the path of Docker's socket too, and implies DockerPaths.
	AsDocker bool `json:"as-docker"`
	// EncryptedPort is the UDP port of encrypted networks. Encrypter is the userspace fallback for kernels without
	// WireGuard, by default shoal-wireguard next to shoald.
	EncryptedPort int    `json:"encrypted-port"`
	Encrypter     string `json:"encrypter"`
	// ClientPath is the program with which the console deploys stacks, by default shoal next to shoald.
	ClientPath string `json:"client-path"`
	// EdgePath is the program of the HTTP proxy, by default shoal-edge next to shoald.
	EdgePath string `json:"edge-path"`
	// BuildKitPath is the program that builds images, by default shoal-buildkit next to shoald.
	BuildKitPath string `json:"buildkit-path"`

	// Cloud connects the node to AWS, or to a load balancer's webhook. It may be nil.
	Cloud *cloud.Config `json:"cloud"`

	// SocketGroup owns the API's socket.
	SocketGroup string `json:"group"`

	ContainerDefaults

	// ignoredKeys lists the keys in the file that only dockerd needs.
	ignoredKeys []string
	// warnings describes the values that Validate has corrected.
	warnings []string
}

// addFlags defines the flags that set c's fields, in the order of the fields. The current values are the defaults.
func (c *Config) addFlags(fs *flag.FlagSet) {
	hosts := &listFlag{values: &c.Hosts}
	fs.Var(hosts, "host",
		"`address` to serve the Engine API on, unix://PATH or tcp://ADDRESS:PORT (repeatable)")
	fs.Var(hosts, "H", "short for -host")

	fs.BoolFunc("tls", "use TLS on TCP; implied by -tlsverify; -tls=false opens the API to anyone", c.setTLS)
	fs.BoolVar(&c.TLSVerify, "tlsverify", c.TLSVerify, "on TCP, require a client certificate signed by -tlscacert")
	fs.StringVar(&c.TLSCACert, "tlscacert", c.TLSCACert, "PEM `file` of the CAs that sign client certificates")
	fs.StringVar(&c.TLSCert, "tlscert", c.TLSCert, "PEM `file` of the server certificate")
	fs.StringVar(&c.TLSKey, "tlskey", c.TLSKey, "PEM `file` of the server's private key")

	fs.StringVar(&c.DataRoot, "data-root", c.DataRoot, "`directory` for images, containers and the swarm's state")
	fs.StringVar(&c.ExecRoot, "exec-root", c.ExecRoot, "`directory` for sockets and mounts; keep its path short")
	fs.StringVar(&c.Pidfile, "pidfile", c.Pidfile, "`file` for the daemon's process ID")

	fs.StringVar(&c.LogLevel, "log-level", c.LogLevel, "debug, info, warn or error")
	fs.BoolVar(&c.Debug, "debug", c.Debug, "log everything, regardless of -log-level")
	fs.BoolVar(&c.Debug, "D", c.Debug, "short for -debug")

	fs.Var(&listFlag{values: &c.Labels}, "label", "engine label `KEY=VALUE` (repeatable)")
	fs.Var(&listFlag{values: &c.GenericResources}, "node-generic-resource",
		"resource that tasks can reserve, `KIND=NUMBER` or KIND=NAME (repeatable)")

	fs.IntVar(&c.DiskCleanup, "disk-cleanup", c.DiskCleanup,
		"disk usage in `percent` above which images unused for a day are removed; 0 disables")
	fs.IntVar(&c.DiskFull, "disk-full", c.DiskFull,
		"disk usage in `percent` above which the node takes no new tasks; 0 disables")

	fs.StringVar(&c.HistorySize, "history-size", c.HistorySize, "largest `size` of the metrics history; 0 keeps none")
	fs.StringVar(&c.MetricsAddr, "metrics-addr", c.MetricsAddr, "`ADDRESS:PORT` to serve Prometheus metrics on")
	fs.StringVar(&c.MetricsTokenFile, "metrics-token-file", c.MetricsTokenFile,
		"`file` with the bearer token for -metrics-addr; required beyond loopback")

	fs.Var(&listFlag{values: &c.InsecureRegistries}, "insecure-registry",
		"`HOST[:PORT]` of a registry without TLS (repeatable)")
	fs.Var(&listFlag{values: &c.RegistryMirrors}, "registry-mirror", "`URL` of a mirror of docker.io (repeatable)")
	fs.StringVar(&c.Proxies.HTTP, "http-proxy", c.Proxies.HTTP, "proxy `URL` for outgoing HTTP requests")
	fs.StringVar(&c.Proxies.HTTPS, "https-proxy", c.Proxies.HTTPS, "proxy `URL` for outgoing HTTPS requests")
	fs.StringVar(&c.Proxies.NoProxy, "no-proxy", c.Proxies.NoProxy, "comma-separated `hosts` to reach without a proxy")

	fs.StringVar(&c.CgroupParent, "cgroup-parent", c.CgroupParent,
		"parent `cgroup` or systemd slice of containers (default shoal.slice with systemd, else /shoal)")
	fs.StringVar(&c.Runtime, "runtime", c.Runtime, "OCI runtime `program` (default: shoal-runc beside shoald, else runc)")
	fs.StringVar(&c.LogDriver, "log-driver", c.LogDriver,
		"default log `driver` of containers: json-file, local, none, syslog, journald, gelf or fluentd "+
			"(default json-file)")
	fs.Func("log-opt", "`KEY=VALUE` option of the default log driver (repeatable)", c.addLogOpt)
	fs.StringVar(&c.LogKeepSize, "log-keep-size", c.LogKeepSize,
		"`size` of the rotated and removed task logs to keep (default: 5% of the disk, at most 10GB)")
	fs.IntVar(&c.LogKeepDays, "log-keep-days", c.LogKeepDays, "`days` to keep rotated and removed task logs")

	fs.StringVar(&c.BIP, "bip", c.BIP,
		"the host's `address` on the default bridge, with prefix length (default: one in a free subnet)")
	fs.BoolVar(&c.IPv6, "ipv6", c.IPv6, "enable IPv6 on the default bridge")
	fs.StringVar(&c.FixedCIDRv6, "fixed-cidr-v6", c.FixedCIDRv6,
		"IPv6 `subnet` of the default bridge (default: a unique local subnet)")
	fs.StringVar(&c.Firewall, "firewall", c.Firewall,
		"`manage` lets container traffic through the chains of dockerd, firewalld and ufw (default: only report drops)")
	fs.StringVar(&c.DockerPaths, "docker-paths", c.DockerPaths,
		"`shoal` gives binds of Docker's socket and data Shoal's (default: only if Docker's are missing)")
	fs.BoolVar(&c.AsDocker, "as-docker", c.AsDocker, "serve /run/docker.sock too, unless another program does")
	fs.IntVar(&c.EncryptedPort, "encrypted-port", c.EncryptedPort, "UDP `port` of encrypted networks")

	fs.StringVar(&c.SocketGroup, "group", c.SocketGroup, "`group` that may use the socket")
}

// Default returns the configuration that applies without a file or flags.
func Default() Config {
	return Config{
		Hosts:             []string{"unix:///run/shoal.sock"},
		DataRoot:          "/var/lib/shoal",
		ExecRoot:          "/run/shoal",
		Pidfile:           "/run/shoal.pid",
		LogLevel:          "info",
		ContainersPerShim: 10,
		SocketGroup:       "shoal",
		HistorySize:       autoSize,
		LogKeepDays:       14,
		DiskCleanup:       80,
		DiskFull:          90,
		EncryptedPort:     overlay.DefaultEncryptedPort,
		ContainerDefaults: ContainerDefaults{CDISpecDirs: []string{"/etc/cdi", "/var/run/cdi"}},
	}
}

// SocketPath returns the path of the API's first Unix socket, or "" if there is none.
func (c *Config) SocketPath() string {
	for _, h := range c.Hosts {
		if path, ok := strings.CutPrefix(h, "unix://"); ok {
			return path
		}
	}

	return ""
}

// UsesSystemdCgroups reports whether systemd creates the containers' cgroups.
func (c *Config) UsesSystemdCgroups() bool { return strings.HasSuffix(c.CgroupParent, ".slice") }

// BridgeSubnet returns the IPv4 subnet of the default bridge, or the zero prefix if none is configured.
func (c *Config) BridgeSubnet() netip.Prefix {
	p, _ := netip.ParsePrefix(c.BIP)
	return p.Masked()
}

// BridgeSubnet6 returns the IPv6 subnet of the default bridge, or the zero prefix if none is configured.
func (c *Config) BridgeSubnet6() netip.Prefix {
	p, _ := netip.ParsePrefix(c.FixedCIDRv6)
	return p
}

// Level returns the daemon's log level. c must be valid.
func (c *Config) Level() slog.Level {
	var l slog.Level
	if err := l.UnmarshalText([]byte(c.LogLevel)); err != nil || c.Debug {
		return slog.LevelDebug
	}

	return l
}

// TakesDockerPaths reports whether binds of Docker's paths get Shoal's, although Docker's exist.
func (c *Config) TakesDockerPaths() bool { return c.DockerPaths == shoalPaths || c.AsDocker }

// ToolsSocket returns the path of the socket that stands in for Docker's, or "" if the API has no Unix socket.
func (c *Config) ToolsSocket() string {
	if c.SocketPath() == "" {
		return ""
	}

	return filepath.Join(c.ExecRoot, dockersocket.Name)
}

// ManagesFirewall reports whether the daemon may add rules to other programs' chains.
func (c *Config) ManagesFirewall() bool { return c.Firewall == manageFirewall }

// DefaultLogDriver returns the log driver of containers that specify none.
func (c *Config) DefaultLogDriver() string { return cmp.Or(c.LogDriver, "json-file") }

// LabelMap returns the engine labels as a map.
func (c *Config) LabelMap() map[string]string {
	m := map[string]string{}
	for _, l := range c.Labels {
		k, v, _ := strings.Cut(l, "=")
		m[k] = v
	}

	return m
}

// manageFirewall is the only non-empty value of Config.Firewall.
const manageFirewall = "manage"

// shoalPaths is the only non-empty value of Config.DockerPaths.
const shoalPaths = "shoal"
