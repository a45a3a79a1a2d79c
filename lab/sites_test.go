package lab_test

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/nameserver"
)

const sharedName = "www." + lab.Zone

// startZone runs bind9 on the client, and returns the path of a file with its key.
func (tl *testLab) startZone() string {
	tl.t.Helper()
	addr := netip.MustParseAddrPort(lab.ZoneServer)
	nameserver.Start(tl.t, lab.Zone, addr, "ip", "netns", "exec", lab.ClientNamespace)

	file := filepath.Join(tl.t.TempDir(), "shoal.key")
	if err := os.WriteFile(file, []byte(nameserver.Key), 0o600); err != nil {
		tl.t.Fatal(err)
	}

	return file
}

// dropFrom makes host n, or the client if n is 0, drop all packets from some hosts.
func (tl *testLab) dropFrom(n int, hosts ...int) (heal func()) {
	nft := func(script string) {
		if out, err := tl.Command(tl.t.Context(), n, "nft", script).CombinedOutput(); err != nil {
			tl.t.Fatalf("%v: %s", err, out)
		}
	}

	nft("add table ip cut; add chain ip cut in { type filter hook input priority 0; }")
	for _, host := range hosts {
		nft("add rule ip cut in ip saddr " + tl.Host(host).Addr + " drop")
	}

	return func() { nft("delete table ip cut") }
}

// checkSites returns an error unless sharedName has the addresses of exactly these hosts.
func (tl *testLab) checkSites(ctx context.Context, hosts ...int) error {
	var want []string
	for _, n := range hosts {
		want = append(want, tl.Host(n).Addr)
	}

	out, err := tl.Command(ctx, 0, "dig", "+short", "@"+lab.ClientAddr, sharedName).Output()
	if got := slices.Sorted(strings.FieldsSeq(string(out))); !slices.Equal(got, want) {
		return fmt.Errorf("the name has %q, want %q (%v)", got, want, err)
	}
	return nil
}

func (tl *testLab) waitSites(what string, hosts ...int) {
	tl.t.Helper()
	began := time.Now()
	tl.waitFor(2*time.Minute, what, func(ctx context.Context) error { return tl.checkSites(ctx, hosts...) })
	tl.t.Logf("%s after %.1f s", what, time.Since(began).Seconds())
}

// holdBothSites fails if a site leaves the name within one and a half TTLs.
func (tl *testLab) holdBothSites(what string) {
	tl.t.Helper()
	for end := time.Now().Add(90 * time.Second); time.Now().Before(end); <-time.After(time.Second) {
		if err := tl.checkSites(tl.t.Context(), 1, 2); err != nil {
			tl.t.Fatalf("%s: %v", what, err)
		}
	}
}

// TestSitesUnderCuts runs at the default TTL. Page 13 and internal/edge/site cover the same ground in every test run.
func TestSitesUnderCuts(t *testing.T) {
	if os.Getenv("SHOAL_SITES") == "" {
		t.Skip("make sites runs this")
	}

	tl := newTestLab(t, 2)
	key := tl.startZone()
	for n, site := range map[int]string{1: "paris", 2: "berlin"} {
		tl.shoal(n, "swarm", "init", "--advertise-addr", tl.Host(n).Addr)
		tl.shoal(n, "secret", "create", "key", key)
		tl.shoal(n, "dns", "add", lab.Zone, "--provider=rfc2136",
			"--server", lab.ZoneServer, "--secret=key", "--site", site)
		tl.shoal(n, "service", "create", "-d", "--name", "web", "-p", "80:80", "--dns-name", sharedName, "hello:1")
	}
	tl.waitSites("both are in", 1, 2)

	healParis, healBerlin := tl.dropFrom(1, 2), tl.dropFrom(2, 1)
	tl.holdBothSites("cut off from each other")
	healParis()
	healBerlin()

	for lost, other := range map[int]int{1: 2, 2: 1} {
		heal := tl.dropFrom(0, lost)
		tl.waitSites("a site without the zone is out", other)
		heal()
		tl.waitSites("it is back", 1, 2)
	}

	heal := tl.dropFrom(0, 1, 2)
	tl.holdBothSites("both without the zone")
	heal()
	tl.holdBothSites("the zone is back")

	if err := tl.Kill(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	tl.waitSites("a dead site is out", 2)
}
