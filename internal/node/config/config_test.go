package config

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/system"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network/local"
)

func validConfig(t *testing.T) Config {
	t.Helper()
	shim := filepath.Join(t.TempDir(), "shim")
	if err := os.WriteFile(shim, nil, 0o755); err != nil {
		t.Fatal(err)
	}
	c := Default()
	c.Shim = shim
	return c
}

func TestConfigIsRefusedByName(t *testing.T) {
	ok := validConfig(t)
	if err := ok.Validate(); err != nil {
		t.Fatal(err)
	}

	for name, tc := range map[string]struct {
		change func(*Config)
		text   string
	}{
		"no host": {func(c *Config) { c.Hosts = nil }, "no hosts to listen on"},
		"tcp": {func(c *Config) {
			c.Hosts = []string{"tcp://0.0.0.0:2375"}
		}, `host "tcp://0.0.0.0:2375": whoever reaches the API is root`},
		"tcp without port": {func(c *Config) {
			c.Hosts, c.TLS = []string{"tcp://host:x"}, new(bool)
		}, `host "tcp://host:x": give it as tcp://ADDRESS:PORT`},
		"tcp with a path": {func(c *Config) { c.Hosts, c.TLS = []string{"tcp://host/path"}, new(bool) },
			`host "tcp://host/path": give it as tcp://ADDRESS:PORT`},
		"another host": {func(c *Config) {
			c.Hosts = []string{"fd://"}
		}, `host "fd://": give it as unix://PATH or tcp://ADDRESS:PORT`},
		"tls of nobody": {func(c *Config) {
			c.TLSVerify, c.TLSCACert, c.TLSKey = true, "ca.pem", "key.pem"
		}, `TLS on TCP needs "tlscert"`},
		"tls of no CA": {func(c *Config) {
			c.TLSVerify, c.TLSCert, c.TLSKey = true, "cert.pem", "key.pem"
		}, `tlsverify needs "tlscacert"`},
		"tls without files": {func(c *Config) {
			c.TLSVerify, c.TLSCACert, c.TLSCert, c.TLSKey = true, "/nowhere/ca", "/nowhere/cert", "/nowhere/key"
		}, "/nowhere/"},
		"empty socket":  {func(c *Config) { c.Hosts = []string{"unix://"} }, `host "unix://"`},
		"no data":       {func(c *Config) { c.DataRoot = "" }, "data-root"},
		"no unit":       {func(c *Config) { c.LogKeepSize = "10" }, `log-keep-size: "10": give a size`},
		"negative days": {func(c *Config) { c.LogKeepDays = -1 }, "log-keep-days: -1"},
		"a full disk":   {func(c *Config) { c.DiskFull = 101 }, "disk-full: 101: give a percentage of the disk"},
		"generic resource": {func(c *Config) {
			c.GenericResources = []string{"gpu"}
		}, "could not parse GenericResource: incorrect term gpu"},
		"label": {func(c *Config) { c.Labels = []string{"zone"} }, "bad attribute format: zone"},
		"IPv6": {func(c *Config) {
			c.FixedCIDRv6 = "10.0.0.0/8"
		}, `fixed-cidr-v6: "10.0.0.0/8": give an IPv6 subnet, such as fd00:1::/64`},
		"firewall": {func(c *Config) { c.Firewall = "off" }, `firewall: "off": give "manage", or nothing`},
		"mirror": {func(c *Config) {
			c.RegistryMirrors = []string{"mirror:5000"}
		}, `invalid mirror: "mirror:5000"`},
		"insecure registry": {func(c *Config) {
			c.InsecureRegistries = []string{"ftp://r:5000"}
		}, `insecure registry "ftp://r:5000"`},
		"mirror password": {func(c *Config) {
			c.RegistryMirrors = []string{"https://u:pw@m"}
		}, `not allowed in URI "https://u:xxxxx@m"`},
		"runtime type": {func(c *Config) {
			c.Runtimes = map[string]system.Runtime{"runsc": {Type: "io.containerd.runsc.v1"}}
		}, "runtime runsc: containerd's runtimes"},
		"address pool": {func(c *Config) {
			c.AddressPools = []local.Pool{{
				Base: netip.MustParsePrefix("10.0.0.0/16"),
				Size: 8,
			}}
		}, "default-address-pools: invalid pools size: 8"},
		"shm size": {func(c *Config) { c.ShmSize = "much" }, `default-shm-size: "much"`},
		"ulimit": {func(c *Config) {
			c.Ulimits = map[string]*container.Ulimit{"fish": {Soft: 1, Hard: 1}}
		}, "default-ulimits: invalid ulimit type: fish"},
		"seccomp": {func(c *Config) {
			c.SeccompProfile = "/nowhere/profile"
		}, "seccomp-profile: open /nowhere/profile"},
		"log level": {func(c *Config) { c.LogLevel = "chatty" }, `log level "chatty"`},
		"shim":      {func(c *Config) { c.Shim = "/nowhere/shim" }, "the shim is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			c := validConfig(t)
			tc.change(&c)
			if err := c.Validate(); err == nil || !strings.Contains(err.Error(), tc.text) {
				t.Errorf("got %v, want %q", err, tc.text)
			}
		})
	}
}

func TestDaemonJSON(t *testing.T) {
	file := filepath.Join(t.TempDir(), "daemon.json")
	write := func(s string) {
		if err := os.WriteFile(file, []byte(s), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(`{"data-root": "/data", "labels": ["zone=a"], "registry-mirrors": ["http://198.18.0.251:5000"]}`)
	c := Default()
	if err := c.loadFile(file); err != nil {
		t.Fatal(err)
	}

	if c.DataRoot != "/data" || c.ExecRoot != "/run/shoal" || c.LabelMap()["zone"] != "a" {
		t.Errorf("%+v", c)
	}

	for text, want := range map[string]string{
		`{"data-rot": "/x", "data-root": "/x", "also": 1}`: "the following directives don't match any configuration option: also, data-rot",
		`{"data-root": 7}`:       `line 1, column 15: "data-root" needs a string`,
		`{"disk-full": "7"}`:     `"disk-full" needs a whole number without quotes`,
		`{"dns": [1]}`:           `"dns" needs a string`,
		`{"dns": ["x"]}`:         `line 1, column 9: "dns": `,
		`{"data-root": "/x"} {}`: "column 21: invalid character",
		`{"data-root": `:         "unexpected end",
		`[]`:                     "the configuration needs an object",
		"{\n\"debug\": true,\n}": "line 3, column 1: invalid character",
		"{\r\n // why\r\n}":      "line 2, column 2: invalid character '/'",
		`{"init": true "a": 1}`:  "column 15: invalid character",
		`{“debug”: true}`:        "invalid character '“'",
		"{\x00}\x00":             "invalid character",
		"\x00{\x00}":             "invalid character",
		`{"icc": false}`:         `"icc": only Docker's default, true, is supported`,
	} {
		write(text)
		err := c.loadFile(file)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), file) ||
			c.DataRoot != "/data" {
			t.Errorf("%s: %v, want %q; the data is at %s", text, err, want, c.DataRoot)
		}
	}

	// A file written for dockerd.
	write(`{"live-restore": true, "storage-driver": "overlay2", "dns": ["192.0.2.1"],
		"default-ulimits": {"nofile": {"Name": "nofile", "Hard": 64000, "Soft": 64000}},
		"default-runtime": "nvidia", "runtimes": {"nvidia": {"args": [], "path": "nvidia-container-runtime"}}}`)
	old := Default()
	if err := old.loadFile(file); err != nil {
		t.Fatal(err)
	}

	h, err := old.HostConfig()
	if err != nil || len(h.DNS) != 1 || len(h.Ulimits) != 1 || h.Ulimits[0].Hard != 64000 ||
		old.Runtimes["nvidia"].Path != "nvidia-container-runtime" {
		t.Errorf("%+v, %v", h, err)
	}

	if d := cmp.Diff([]string{`"live-restore" in the configuration is not needed: containers always outlive the daemon`,
		`"storage-driver" in the configuration is not needed: overlayfs is the only driver`}, old.Warnings()); d != "" {
		t.Error(d)
	}

	write("\n")
	if err := c.loadFile(file); err != nil || c.DataRoot != "/data" {
		t.Errorf("an empty file: %v, %s", err, c.DataRoot)
	}
}

func TestWhatNeedsARestart(t *testing.T) {
	a, b := Default(), Default()
	b.Firewall, b.DockerPaths = manageFirewall, shoalPaths
	b.CredentialHelpers = map[string]string{"r": "pass"}
	b.Labels, b.Debug, b.LogLevel, b.RegistryMirrors, b.InsecureRegistries = []string{"a=b"}, true, "warn", []string{"http://m"}, []string{"r"}
	if got := KeysNeedingRestart(&a, &b); len(got) != 0 {
		t.Errorf("reloadable keys are reported as needing a restart: %v", got)
	}

	b.DataRoot, b.Hosts, b.TLS = "/other", []string{"unix:///other"}, new(bool)
	if d := cmp.Diff([]string{"data-root", "hosts", "tls"}, KeysNeedingRestart(&a, &b)); d != "" {
		t.Error(d)
	}

	want := map[string]string{"debug": "true", "log-level": "warn", "labels": `["a=b"]`, "registry-mirrors": `["http://m"]`,
		"insecure-registries": `["r"]`, "firewall": "manage", "credential-helpers": `{"r":"pass"}`,
		"docker-paths": "shoal", "as-docker": "false"}
	if d := cmp.Diff(want, b.ReloadableValues()); d != "" {
		t.Error(d)
	}
}

func TestTCP(t *testing.T) {
	on, off := new(bool), new(bool)
	*on = true
	for _, tc := range []struct {
		host   string
		change func(*Config)
		want   string
		warns  string
	}{
		{"tcp://", func(c *Config) { c.TLSVerify = true }, "127.0.0.1:2376", ""},
		{"tcp://192.0.2.1", func(c *Config) { c.TLSVerify = true }, "192.0.2.1:2376", ""},
		{"tcp://[2001:db8::1]", func(c *Config) {
			c.TLS = on
		}, "[2001:db8::1]:2376", "https://[2001:db8::1] without TLS client verification"},
		{"tcp://:99", func(c *Config) { c.TLS = off }, ":99", "http://:99 without encryption"},
		{"tcp://192.0.2.1", func(c *Config) { c.TLS = off }, "192.0.2.1:2375", "http://192.0.2.1 without encryption"},
		{"tcp://192.0.2.1", func(c *Config) { c.TLS, c.TLSVerify = off, true }, "192.0.2.1:2376", ""},
	} {
		c := Config{Hosts: []string{"unix:///x", tc.host}}
		tc.change(&c)
		got, err := c.TCPAddr(tc.host)
		if err != nil || got != tc.want {
			t.Errorf("%s: %q, %v; want %s", tc.host, got, err, tc.want)
		}

		w := strings.Join(c.SecurityWarnings(), "\n")
		if (w == "") != (tc.warns == "") || !strings.Contains(w, tc.warns) {
			t.Errorf("%s warns %q, want %q", tc.host, w, tc.warns)
		}
	}
}

// loadText returns the validated configuration for a daemon.json.
func loadText(t *testing.T, text string) Config {
	t.Helper()
	file := filepath.Join(t.TempDir(), "daemon.json")
	c := validConfig(t)
	if err := errors.Join(os.WriteFile(file, []byte(text), 0o600), c.loadFile(file), c.Validate()); err != nil {
		t.Fatalf("%q: %v", text, err)
	}

	return c
}

func TestEncodings(t *testing.T) {
	const text = `{"debug": true}`
	wide := strings.Join(strings.Split(text, ""), "\x00")
	for _, encoded := range []string{"\ufeff" + text, "\xff\xfe" + wide + "\x00", "\xfe\xff\x00" + wide} {
		if !loadText(t, encoded).Debug {
			t.Errorf("%q was not read", encoded)
		}
	}
}

func TestValuesThatDockerAccepts(t *testing.T) {
	c := loadText(t,
		`{"iptables": true, "ip6tables": true, "ip-forward": true, "ip-masq": true, "icc": true, "log-format": "text",
		"storage-opts": [ ], "default-ipc-mode": "private", "selinux-enabled": false, "log-level": "", "insecure-registries": ["http://r:5000"]}`)
	if c.LogLevel != "info" || c.InsecureRegistries[0] != "r:5000" || len(c.Warnings()) != 1 {
		t.Errorf("%+v", c)
	}
}

func TestBuildCachePolicy(t *testing.T) {
	type rules = []engine.PruneBuildOptions
	for gc, want := range map[string]engine.BuildCachePolicy{
		`{}`:                             {},
		`{"enabled": false}`:             {Rules: rules{}},
		`{"defaultKeepStorage": "20GB"}`: {Limits: engine.PruneBuildOptions{Reserved: 20 << 30}},
		`{"policy": [{"maxUsedSpace": "1k", "filter": ["unused-for=1h", "type=regular"]}, {"all": true}]}`: {
			Rules: rules{{MaxUsed: 1024, Unused: time.Hour, Filters: []string{`type=="regular"`}}, {All: true}},
		},
	} {
		c := loadText(t, `{"builder": {"gc": `+gc+`}}`)
		if got, warnings := c.BuildCachePolicy(); warnings != nil || !cmp.Equal(got, want) {
			t.Errorf("%s: %+v, %q", gc, got, warnings)
		}
	}

	for _, r := range []gcRule{{MinFreeSpace: "much"}, {Filter: []string{"until=soon"}},
		{Filter: []string{"colour=red"}}} {
		if _, err := r.parse(); err == nil {
			t.Errorf("%+v is accepted", r)
		}
	}
}
