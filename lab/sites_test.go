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
	"shoal.dev/shoal/test/testsize"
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
	tl.holdSites(what, 90*time.Second, 1, 2)
}

// holdSites fails unless the name has exactly these hosts for the whole time.
func (tl *testLab) holdSites(what string, length time.Duration, hosts ...int) {
	tl.t.Helper()
	for end := time.Now().Add(length); time.Now().Before(end); <-time.After(time.Second) {
		if err := tl.checkSites(tl.t.Context(), hosts...); err != nil {
			tl.t.Fatalf("%s: %v", what, err)
		}
	}
}

// TestSitesUnderCuts runs at the default TTL. Page 13 and internal/edge/site cover the same ground in every test run.
func TestSitesUnderCuts(t *testing.T) {
	testsize.RequireFull(t)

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

// slowSite is a stack whose one task needs three minutes to start once DELAY says so. Its volume makes it stop first.
const slowSite = `services:
  web:
    image: hello:1
    command: ["-start-delay=DELAY"]
    volumes: ["data:/data"]
    ports: ["80:80"]
    healthcheck: {test: [CMD, /hello, -check], interval: 2s, start_period: 5m}
    deploy:
      labels: {shoal.dns: ` + sharedName + `}
volumes:
  data:
`

// TestSitesDuringASlowDeploy uses `stack deploy`, in which no request waits, so that only the intent keeps the standby
// out. The standby has a volume, and would keep the name.
func TestSitesDuringASlowDeploy(t *testing.T) {
	testsize.RequireFull(t)

	tl := newTestLab(t, 2)
	key := tl.startZone()
	deploy := func(n int, delay string) {
		file := tl.writeTempFile(strings.ReplaceAll(slowSite, "DELAY", delay))
		tl.shoal(n, "stack", "deploy", "--detach", "-c", file, "site")
	}

	for i, site := range []string{"paris", "berlin"} {
		n := i + 1
		tl.shoal(n, "swarm", "init", "--advertise-addr", tl.Host(n).Addr)
		tl.shoal(n, "secret", "create", "key", key)
		tl.shoal(n, "dns", "add", lab.Zone, "--provider=rfc2136", "--server", lab.ZoneServer, "--secret=key",
			"--site", site, fmt.Sprintf("--standby=%t", site == "berlin"))
		deploy(n, "0s")
		tl.waitSites("the primary has the name", 1)
	}

	deploy(1, "3m")
	tl.holdSites("during the start", 200*time.Second, 1)
	if tasks := tl.shoal(1, "service", "ps", "--format={{.CurrentState}}", "site_web"); !hasJustStarted(tasks) {
		t.Errorf("the tasks are %q, want the first to have run for less than a minute", tasks)
	}

	tl.shoal(1, "service", "scale", "--detach", "site_web=0")
	tl.waitSites("the standby takes over from a stopped primary", 2)
}

func hasJustStarted(states string) bool {
	first, _, _ := strings.Cut(states, "\n")
	return strings.HasPrefix(first, "Running") && strings.Contains(first, "second")
}
