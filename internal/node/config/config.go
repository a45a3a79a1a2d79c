// Package config holds the daemon's settings, read from daemon.json and the command line.
//
// It decides which settings are valid and which can be reloaded. A [Config] is plain data: the package starts nothing
// and writes no file. Swarm-wide settings are not here; they are records in the store.
package config

import (
	"flag"
	"log/slog"
	"net/netip"
	"strings"

	"shoal.dev/shoal/internal/network/overlay"
)

// Config is what a daemon is started with: daemon.json's keys are Docker's where Docker has the key. The swarm's own
// settings are not here; they live in the store.
type Config struct {
	// Hosts are the addresses that the Engine API is served on: unix://PATH and tcp://ADDRESS:PORT.
	Hosts []string `json:"hosts"`
	// TLS secures the API on TCP with TLSCert and TLSKey; TLSVerify does too, and serves only clients with a certificate
	// of TLSCACert. An explicit false for TLS is how somebody says that he wants it open.
	TLS       *bool  `json:"tls"`
	TLSVerify bool   `json:"tlsverify"`
	TLSCACert string `json:"tlscacert"`
	TLSCert   string `json:"tlscert"`
	TLSKey    string `json:"tlskey"`
	// DataRoot keeps images, containers and the swarm's state.
	DataRoot string `json:"data-root"`
	// ExecRoot keeps what ends with a reboot: sockets, mounts, namespaces. Sockets live in it, so keep it short.
	ExecRoot string `json:"exec-root"`
	// Pidfile is written at start and removed at the end; "" for none.
	Pidfile string `json:"pidfile"`
	// LogLevel is debug, info, warn or error; Debug stands for the first and is shown by `info`.
	LogLevel string `json:"log-level"`
	Debug    bool   `json:"debug"`
	// Labels are the engine's, as key=value.
	Labels []string `json:"labels"`
	// GenericResources are what the node has for tasks to reserve, as KIND=NUMBER or KIND=NAME.
	GenericResources []string `json:"node-generic-resources"`
	// DiskCleanup is how many percent of the disk of DataRoot may be used before images that no container has used for a day
	// are removed, and DiskFull with how many the node takes no new tasks. 0: never. Both are for members of a swarm.
	DiskCleanup int `json:"disk-cleanup"`
	DiskFull    int `json:"disk-full"`
	// InsecureRegistries are host[:port] of registries that are spoken to without TLS.
	InsecureRegistries []string `json:"insecure-registries"`
	// RegistryMirrors are URLs that are asked before docker.io.
	RegistryMirrors []string `json:"registry-mirrors"`
	// CgroupParent is the cgroup that containers' cgroups are made in: a path, made by runc itself, or the name of a
	// slice, made by systemd. By default it is shoal.slice where systemd runs the machine, else /shoal.
	CgroupParent string `json:"cgroup-parent"`
	// Runtime is the OCI runtime's program.
	Runtime string `json:"runtime"`
	// Shim is the path of containerd-shim-shoal-v1; by default it is looked for beside shoald.
	Shim string `json:"shim"`
	// LogDriver and LogOpts are those of containers that name no driver; "" is json-file.
	LogDriver string            `json:"log-driver"`
	LogOpts   map[string]string `json:"log-opts"`
	// Init gives containers that do not say an init process, and InitPath is its program; by default shoal-init is looked
	// for beside shoald.
	Init     bool   `json:"init"`
	InitPath string `json:"init-path"`
	// BIP is the host's address on the network bridge, with its subnet, such as 10.200.0.1/24; by default the subnet is one that
	// the host has nothing in.
	BIP string `json:"bip"`
	// IPv6 gives the network bridge addresses of IPv6, which with a swarm its tasks leave by, and FixedCIDRv6 says which; by
	// default they are local ones (RFC 4193) that follow from the node's ID.
	IPv6        bool   `json:"ipv6"`
	FixedCIDRv6 string `json:"fixed-cidr-v6"`
	// Firewall is "manage" for accepts of Shoal in the chains that dockerd, firewalld and ufw leave to the host's user, where
	// they would drop what containers send and get; "" for none.
	Firewall string `json:"firewall"`
	// EncryptedPort is the UDP port of encrypted networks, and Encrypter the program that encrypts where the kernel has no
	// WireGuard; by default shoal-wireguard is looked for beside shoald.
	EncryptedPort int    `json:"encrypted-port"`
	Encrypter     string `json:"encrypter"`
	// SocketGroup owns the API's socket.
	SocketGroup string `json:"group"`
	ContainerDefaults
	// ignoredKeys are the keys of Docker's that the file had and that mean nothing here.
	ignoredKeys []string `json:"-"`
}

// addFlags defines the flags that set c's fields, in the order of the fields. The current values are the defaults.
func (c *Config) addFlags(fs *flag.FlagSet) {
	fs.Var(&listFlag{values: &c.Hosts}, "host",
		"`address` to serve the Engine API on, unix://PATH or tcp://ADDRESS:PORT (repeatable)")
	fs.Var(&listFlag{values: &c.Hosts}, "H", "short for -host")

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

	fs.Var(&listFlag{values: &c.InsecureRegistries}, "insecure-registry",
		"`HOST[:PORT]` of a registry without TLS (repeatable)")
	fs.Var(&listFlag{values: &c.RegistryMirrors}, "registry-mirror", "`URL` of a mirror of docker.io (repeatable)")

	fs.StringVar(&c.CgroupParent, "cgroup-parent", c.CgroupParent,
		"parent `cgroup` or systemd slice of containers (default shoal.slice with systemd, else /shoal)")
	fs.StringVar(&c.Runtime, "runtime", c.Runtime, "OCI runtime `program`")
	fs.StringVar(&c.LogDriver, "log-driver", c.LogDriver,
		"default log `driver` of containers: json-file, local or none (default json-file)")
	fs.Func("log-opt", "`KEY=VALUE` option of the default log driver (repeatable)", c.addLogOpt)

	fs.StringVar(&c.BIP, "bip", c.BIP,
		"the host's `address` on the default bridge, with prefix length (default: one in a free subnet)")
	fs.BoolVar(&c.IPv6, "ipv6", c.IPv6, "enable IPv6 on the default bridge")
	fs.StringVar(&c.FixedCIDRv6, "fixed-cidr-v6", c.FixedCIDRv6,
		"IPv6 `subnet` of the default bridge (default: a unique local subnet)")
	fs.StringVar(&c.Firewall, "firewall", c.Firewall,
		"`manage` lets container traffic through the chains of dockerd, firewalld and ufw (default: only report drops)")
	fs.IntVar(&c.EncryptedPort, "encrypted-port", c.EncryptedPort, "UDP `port` of encrypted networks")

	fs.StringVar(&c.SocketGroup, "group", c.SocketGroup, "`group` that may use the socket")
}

// Default is a plain machine's.
func Default() Config {
	return Config{
		Hosts:             []string{"unix:///run/shoal.sock"},
		DataRoot:          "/var/lib/shoal",
		ExecRoot:          "/run/shoal",
		Pidfile:           "/run/shoal.pid",
		LogLevel:          "info",
		Runtime:           "runc",
		SocketGroup:       "shoal",
		DiskCleanup:       80,
		DiskFull:          90,
		EncryptedPort:     overlay.DefaultEncryptedPort,
		ContainerDefaults: ContainerDefaults{CDISpecDirs: []string{"/etc/cdi", "/var/run/cdi"}},
	}
}

// SocketPath is the first unix socket that the API is served on; "" if it is on none.
func (c *Config) SocketPath() string {
	for _, h := range c.Hosts {
		if path, ok := strings.CutPrefix(h, "unix://"); ok {
			return path
		}
	}
	return ""
}

// UsesSystemdCgroups says whether systemd makes the containers' cgroups.
func (c *Config) UsesSystemdCgroups() bool { return strings.HasSuffix(c.CgroupParent, ".slice") }

// BridgeSubnet is what the network bridge has of IPv4: the zero one leaves it to the network. The configuration is valid.
func (c *Config) BridgeSubnet() netip.Prefix {
	p, _ := netip.ParsePrefix(c.BIP)
	return p.Masked()
}

// BridgeSubnet6 is what the network bridge has of IPv6: the zero one leaves it to the network. The configuration is valid.
func (c *Config) BridgeSubnet6() netip.Prefix {
	p, _ := netip.ParsePrefix(c.FixedCIDRv6)
	return p
}

// Level is that of the daemon's own log. The configuration is valid.
func (c *Config) Level() slog.Level {
	var l slog.Level
	if err := l.UnmarshalText([]byte(c.LogLevel)); err != nil || c.Debug {
		return slog.LevelDebug
	}
	return l
}

// ManagesFirewall reports whether the daemon may add rules to other programs' chains.
func (c *Config) ManagesFirewall() bool { return c.Firewall == manageFirewall }

// DefaultLogDriver is that of containers that name none.
func (c *Config) DefaultLogDriver() string {
	if c.LogDriver == "" {
		return "json-file"
	}
	return c.LogDriver
}

func (c *Config) LabelMap() map[string]string {
	m := map[string]string{}
	for _, l := range c.Labels {
		k, v, _ := strings.Cut(l, "=")
		m[k] = v
	}
	return m
}

// manageFirewall is the value of "firewall" with which other programs' chains are opened.
const manageFirewall = "manage"
