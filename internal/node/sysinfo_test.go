package node

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/network/local"
)

func TestProxiesKeepTheirPasswords(t *testing.T) {
	t.Setenv("HTTP_PROXY", "http://me:canary@proxy:3128/")
	t.Setenv("HTTPS_PROXY", "")
	t.Setenv("https_proxy", "me:canary@proxy:3129")
	t.Setenv("NO_PROXY", "localhost")
	a, b, c := proxySettings()
	if a != "http://xxxxx:xxxxx@proxy:3128/" || b != "xxxxx:xxxxx@proxy:3129" || c != "localhost" {
		t.Errorf("%q %q %q", a, b, c)
	}
}

func TestInfoDescribesTheHost(t *testing.T) {
	dir := t.TempDir()
	spec := `{"cdiVersion":"0.5.0","kind":"example.com/gpu","devices":[{"name":"a","containerEdits":{"env":["A=1"]}}]}`
	if err := os.WriteFile(filepath.Join(dir, "card.json"), []byte(spec), 0o600); err != nil {
		t.Fatal(err)
	}

	n := &localNode{}
	n.cfg.CDISpecDirs = []string{dir}
	n.cfg.GenericResources = []string{"gpu=2"}
	n.cfg.AddressPools = []local.Pool{{Base: netip.MustParsePrefix("10.9.0.0/16"), Size: 24}}
	n.liveCfg.Store(&n.cfg)
	info, err := n.hostInfo(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	got := fmt.Sprintln(info.DiscoveredDevices, info.DefaultAddressPools, len(info.GenericResources),
		info.DriverStatus, info.FirewallBackend.Driver)
	want := "[{cdi example.com/gpu=a}] [{10.9.0.0/16 24}] 1 [[driver-type io.containerd.snapshotter.v1]] nftables\n"
	if got != want {
		t.Errorf("got %swant %s", got, want)
	}

	if got := fmt.Sprint(n.describe(t.Context()).Engine.Plugins); !strings.Contains(got, "{GPU example.com/gpu=a}") {
		t.Errorf("the node's description lacks the GPU: %s", got)
	}
}
