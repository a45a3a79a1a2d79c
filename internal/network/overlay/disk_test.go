package overlay

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	mdns "github.com/miekg/dns"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/durable/durabletest"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// reopenOn restarts h on the files in dir and returns the damage that it reports.
func (l *lab) reopenOn(h *labHost, dir string) []durable.Damage {
	l.t.Helper()
	l.must(h.kernel.Close())

	var found []durable.Damage
	h.cfg.StateDir = dir
	h.cfg.OnDamage = func(d durable.Damage) { found = append(found, d) }
	l.open(h)
	return found
}

const specimenDir = "testdata/format-1"

// newSpecimenHost returns a host with the ID of the one that wrote the specimens.
func newSpecimenHost(t *testing.T) (*lab, *labHost) {
	l := newLab(t, 1)
	l.hosts[0].cfg.HostID = "g6gw5hogpdb0dmn7bmu1k2edp"
	return l, l.hosts[0]
}

func TestFormat1(t *testing.T) {
	l, h := newSpecimenHost(t)
	dir := durabletest.Copy(t, specimenDir)
	if found := l.reopenOn(h, dir); len(found) > 0 || len(h.kernel.sandboxes.all()) != 2 {
		t.Fatalf("%d sandboxes, damage %v", len(h.kernel.sandboxes.all()), found)
	}

	for _, sb := range h.kernel.sandboxes.all() {
		durabletest.CheckSpecimen(t, specimenDir+"/containers/"+sb.ID, sb)
	}

	for _, name := range []string{"front", "back"} {
		n, err := h.kernel.sandboxes.networks.Find(name)
		l.must(err)
		durabletest.CheckSpecimen(t, specimenDir+"/networks/"+n.ID, n)
	}

	durabletest.CheckSpecimen(t, specimenDir+"/bridge.json", bridgeSubnets{Subnet: h.kernel.bridgeSubnet})
}

func TestDamagedFilesAreReported(t *testing.T) {
	l, h := newSpecimenHost(t)
	files := []string{"bridge.json", "keys.json", "networks/torn", "containers/torn"}
	for _, bad := range durabletest.BadRecords() {
		dir := durabletest.Copy(t, specimenDir)
		for _, name := range files {
			l.must(os.WriteFile(filepath.Join(dir, name), []byte(bad), 0o600))
		}

		found := fmt.Sprint(l.reopenOn(h, dir))
		for _, name := range files {
			if !strings.Contains(found, name) {
				t.Errorf("%q in %s is not in %s", bad, name, found)
			}
		}

		_, err := h.kernel.FindNetwork("front")
		l.must(err)
	}
}

func TestARunningContainerWithADamagedFileGetsNewAddresses(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.run(h, "other", "")
	c := l.run(h, "web", "")
	l.must(os.WriteFile(h.kernel.sandboxes.file("web"), nil, 0o600))
	l.reopenOn(h, h.cfg.StateDir)

	sb, err := h.kernel.Attach(t.Context(), "web", engine.Attachment{})
	l.must(err)

	addr := h.kernel.sandboxes.byID["web"].bridgeEndpoint().Addr
	if got, _, err := query(h.Namespace, "tcp", "", addr.String()+":80"); got != c.id {
		t.Errorf("%v: answered by %q, %v", sb.Endpoints, got, err)
	}
}

func TestADamagedNetworkCostsItsContainersNoOtherEndpoint(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.createNetwork(h, apinetwork.CreateRequest{Name: "front"})
	front, err := h.kernel.FindNetwork("front")
	l.must(err)

	for id, networks := range map[string][]string{"both": {"bridge", "front"}, "one": {"front"}} {
		req := onNetworks(networks...)
		req.Ports = []engine.PortRequest{{Port: apinetwork.MustParsePort("80/tcp")}}
		l.runOn(h, id, req)
	}

	addr := h.kernel.sandboxes.byID["both"].bridgeEndpoint().Addr
	l.must(os.WriteFile(h.kernel.sandboxes.networkFile(front.ID), nil, 0o600))
	l.reopenOn(h, h.cfg.StateDir)

	if next := l.run(h, "next", ""); next.addr == addr {
		t.Errorf("a new container got %s, which is in use", addr)
	}
	if got, _, err := query(h.Namespace, "tcp", "", addr.String()+":80"); got != "both" {
		t.Errorf("answered by %q, %v", got, err)
	}

	l.wantRestartAdvice(h, "both", "one")
}

// wantRestartAdvice asserts that a check names these containers until they are detached.
func (l *lab) wantRestartAdvice(h *labHost, ids ...string) {
	l.t.Helper()
	found, err := h.kernel.Check(l.t.Context())
	l.must(err)

	for _, id := range ids {
		if !strings.Contains(fmt.Sprint(found), "container "+id+": a damaged file has cost it an address") {
			l.t.Errorf("%s is not in %q", id, found)
		}

		l.must(h.kernel.Detach(l.t.Context(), id))
		if netns.Exists(filepath.Join(h.cfg.NetnsDir, id)) {
			l.t.Errorf("the namespace of %s is left", id)
		}
	}

	l.wantRecovery(h)
}

func TestADamagedOverlayIsRestoredFromItsContainers(t *testing.T) {
	l, id, containers := threeHostOverlay(t)
	h := l.hosts[0]
	l.must(os.WriteFile(h.kernel.sandboxes.networkFile(id), nil, 0o600))
	if found := l.reopenOn(h, h.cfg.StateDir); len(found) != 1 || found[0].Remedy != "" {
		t.Errorf("want one report without a remedy, got %v", found)
	}

	vip := netip.MustParseAddr("10.1.1.2")
	l.change(id, func(o *network.Overlay) {
		o.Names = []network.Name{{Name: "web", Addrs: []netip.Addr{vip}}}
		o.VIPs = []network.VIP{{Addr: vip, Backends: []netip.Addr{netip.MustParseAddr("10.1.1.12")}}}
	})
	if got := resolve(containers[0].Namespace, "udp", "web", mdns.TypeA); got != "NOERROR 10.1.1.2" {
		t.Errorf("web resolves to %q", got)
	}

	l.reaches(containers[0], "10.1.1.2", "c2", "10.1.1.11")
	l.wantRecovery(h)
	if found := l.reopenOn(h, h.cfg.StateDir); len(found) > 0 {
		t.Errorf("the next start found %v", found)
	}
}

// The engine cannot attach a standalone container to an overlay network again while the daemon starts.
func TestAContainerWithADamagedFileKeepsNoUnreservedAddress(t *testing.T) {
	l, _, containers := threeHostOverlay(t)
	h, lost := l.hosts[0], containers[0]
	l.must(os.WriteFile(h.kernel.sandboxes.file(lost.id), nil, 0o600))
	l.reopenOn(h, h.cfg.StateDir)
	l.applyAll()

	links, err := l.handle(lost.Namespace).LinkList()
	l.must(err)
	for _, link := range links {
		if link.Type() == "veth" {
			t.Errorf("it still has %s", link.Attrs().Name)
		}
	}

	l.reopenOn(h, h.cfg.StateDir)
	l.applyAll()
	l.wantRestartAdvice(h, lost.id)
}

func TestPowerCutAtEveryWrite(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	root := t.TempDir()
	disk := durabletest.Watch(t, root)
	l.reopenOn(h, root)

	l.createNetwork(h, apinetwork.CreateRequest{Name: "front"})
	_, err := h.kernel.Attach(t.Context(), "web", onNetworks("front"))
	l.must(err)
	l.must(h.kernel.RenewKey())
	key := h.kernel.enc.keys.Public()
	created := disk.Cut()

	l.must(h.kernel.Detach(t.Context(), "web"))
	_, err = h.kernel.RemoveNetwork(t.Context(), "front")
	l.must(err)
	removed := disk.Cut()

	for _, dir := range disk.AllCuts() {
		if found := l.reopenOn(h, dir); len(found) > 0 {
			t.Errorf("a cut left %v", found)
		}
	}

	for dir, want := range map[string]bool{created: true, removed: false} {
		l.reopenOn(h, dir)
		if _, err := h.kernel.FindNetwork("front"); (err == nil) != want || h.kernel.enc.keys.Public() != key {
			t.Errorf("want the same key, and the network: %t; got %v", want, err)
		}
	}
}
