package network_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

const sharedName = "www." + lab.Zone

// dropFrom makes host n, or the client if n is 0, drop all packets from some hosts.
func dropFrom(tl *e2e.TestLab, n int, hosts ...int) (heal func()) {
	nft := func(script string) {
		if out, err := tl.Command(tl.T.Context(), n, "nft", script).CombinedOutput(); err != nil {
			tl.T.Fatalf("%v: %s", err, out)
		}
	}

	nft("add table ip cut; add chain ip cut in { type filter hook input priority 0; }")
	for _, host := range hosts {
		nft("add rule ip cut in ip saddr " + tl.Host(host).Addr + " drop")
	}

	return func() { nft("delete table ip cut") }
}

// checkSites returns an error unless sharedName has the addresses of exactly these hosts.
func checkSites(tl *e2e.TestLab, ctx context.Context, hosts ...int) error {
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

func waitSites(tl *e2e.TestLab, what string, hosts ...int) {
	tl.T.Helper()
	began := time.Now()
	tl.WaitFor(2*time.Minute, what, func(ctx context.Context) error { return checkSites(tl, ctx, hosts...) })
	tl.T.Logf("%s after %.1f s", what, time.Since(began).Seconds())
}

// holdBothSites fails if a site leaves the name within one and a half TTLs.
func holdBothSites(tl *e2e.TestLab, what string) {
	tl.T.Helper()
	holdSites(tl, what, 90*time.Second, 1, 2)
}

// holdSites fails unless the name has exactly these hosts for the whole time.
func holdSites(tl *e2e.TestLab, what string, length time.Duration, hosts ...int) {
	tl.T.Helper()
	for end := time.Now().Add(length); time.Now().Before(end); <-time.After(time.Second) {
		if err := checkSites(tl, tl.T.Context(), hosts...); err != nil {
			tl.T.Fatalf("%s: %v", what, err)
		}
	}
}

// TestSitesUnderCuts runs at the default TTL. Page 13 and internal/edge/site cover the same ground in every test run.
func TestSitesUnderCuts(t *testing.T) {
	testsize.RequireFull(t)

	tl := e2e.NewLab(t, 2)
	key := tl.StartZone()
	for n, site := range map[int]string{1: "paris", 2: "berlin"} {
		tl.CLI(n, "swarm", "init", "--advertise-addr", tl.Host(n).Addr)
		tl.CLI(n, "secret", "create", "key", key)
		tl.CLI(n, "dns", "add", lab.Zone, "--provider=rfc2136",
			"--server", lab.ZoneServer, "--secret=key", "--site", site)
		tl.CLI(n, "service", "create", "-d", "--name", "web", "-p", "80:80", "--dns-name", sharedName, "hello:1")
	}
	waitSites(tl, "both are in", 1, 2)

	healParis, healBerlin := dropFrom(tl, 1, 2), dropFrom(tl, 2, 1)
	holdBothSites(tl, "cut off from each other")
	healParis()
	healBerlin()

	for lost, other := range map[int]int{1: 2, 2: 1} {
		heal := dropFrom(tl, 0, lost)
		waitSites(tl, "a site without the zone is out", other)
		heal()
		waitSites(tl, "it is back", 1, 2)
	}

	heal := dropFrom(tl, 0, 1, 2)
	holdBothSites(tl, "both without the zone")
	heal()
	holdBothSites(tl, "the zone is back")

	if err := tl.Kill(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	waitSites(tl, "a dead site is out", 2)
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

	tl := e2e.NewLab(t, 2)
	key := tl.StartZone()
	deploy := func(n int, delay string) {
		file := tl.WriteTempFile(strings.ReplaceAll(slowSite, "DELAY", delay))
		tl.CLI(n, "stack", "deploy", "--detach", "-c", file, "site")
	}

	for i, site := range []string{"paris", "berlin"} {
		n := i + 1
		tl.CLI(n, "swarm", "init", "--advertise-addr", tl.Host(n).Addr)
		tl.CLI(n, "secret", "create", "key", key)
		tl.CLI(n, "dns", "add", lab.Zone, "--provider=rfc2136", "--server", lab.ZoneServer, "--secret=key",
			"--site", site, fmt.Sprintf("--standby=%t", site == "berlin"))
		deploy(n, "0s")
		waitSites(tl, "the primary has the name", 1)
	}

	deploy(1, "3m")
	holdSites(tl, "during the start", 200*time.Second, 1)
	if tasks := tl.CLI(1, "service", "ps", "--format={{.CurrentState}}", "site_web"); !hasJustStarted(tasks) {
		t.Errorf("the tasks are %q, want the first to have run for less than a minute", tasks)
	}

	tl.CLI(1, "service", "scale", "--detach", "site_web=0")
	waitSites(tl, "the standby takes over from a stopped primary", 2)
}

func hasJustStarted(states string) bool {
	first, _, _ := strings.Cut(states, "\n")
	return strings.HasPrefix(first, "Running") && strings.Contains(first, "second")
}
