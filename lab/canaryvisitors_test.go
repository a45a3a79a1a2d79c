package lab_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"shoal.dev/shoal/lab"
)

// TestCanariesSeeWhatVisitorsSee updates each service to the version of testdata/release that has its name.
func TestCanariesSeeWhatVisitorsSee(t *testing.T) {
	tl := newTestLab(t, 1)
	tl.createSwarm(1, 1)
	el := tl.enableEdge(1)
	program := tl.buildRelease()

	outcomes := map[string]string{
		"half":      "rollback completed: canaries failed",
		"missing":   "rollback completed: canaries answered 4xx",
		"rpc-early": "rollback completed: canaries failed",
		"rpc-late":  "rollback completed: canaries failed",
		"rpc-good":  "promoted after canaries failed 0",
		"assets":    "promoted after canaries failed 0",
	}
	for name := range outcomes {
		tl.createRelease(name, program)
	}
	for name := range outcomes {
		visit := tl.newPageLoader(name, name == "missing")
		if strings.HasPrefix(name, "rpc-") {
			visit = el.newCaller(name)
		}

		tl.waitFor(time.Minute, name+" responds", func(ctx context.Context) error { _, err := visit(ctx); return err })
		tl.keepVisiting(visit)
		tl.shoal(1, "service", "update", "--detach", "--args", "/release "+name, name)
	}

	scanner := tl.newSiteClient()
	tl.keepVisiting(func(ctx context.Context) (string, error) { return getOfSite(ctx, scanner, "assets", "/.env") })
	tl.waitTrial(1, "assets", "has counted", hasCounted)
	tl.wantWholePages("assets")
	tl.shoal(1, "service", "update", "--detach", "--update-promote", "30s", "assets")
	tl.shoal(1, "service", "update", "--detach", "--update-promote", "30s", "rpc-good")

	for name, want := range outcomes {
		if got := tl.waitOutcome(name); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

// TestCanariesAfterUpgradeOfOneManager has the previous edge beside the current one, which takes over its counts.
func TestCanariesAfterUpgradeOfOneManager(t *testing.T) {
	tl := newPreviousLab(t, lab.Options{Nodes: 3})
	tl.createSwarm(3, 3)
	tl.enableEdge(1)
	tl.createRelease("half", tl.buildRelease())
	tl.waitPlainSites([]int{1, 2, 3}, "half")
	tl.visit(30, []int{1, 2, 3}, "half")

	tl.upgrade(tl.waitLeader(1, time.Minute)%3 + 1)
	tl.shoal(1, "service", "update", "--detach", "--args", "/release half", "half")
	if got, want := tl.waitOutcome("half"), "rollback completed: canaries failed"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func (tl *testLab) buildRelease() (program string) {
	program = filepath.Join(tl.t.TempDir(), "release")
	build := exec.CommandContext(tl.t.Context(), "go", "build", "-trimpath", "-buildvcs=false", "-o", program,
		"./lab/testdata/release")
	build.Dir, build.Env = tl.Root, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		tl.t.Fatalf("%v: %s", err, out)
	}
	return program
}

func (tl *testLab) createRelease(name, program string) {
	route := []string{"--http", "http://" + name + ".example.test"}
	if strings.HasPrefix(name, "rpc-") {
		route = []string{
			"--label", "traefik.http.routers." + name + ".rule=Host(`" + name + ".example.test`)",
			"--label", "traefik.http.routers." + name + ".tls.certresolver=le",
			"--label", "traefik.http.services." + name + ".loadbalancer.server.scheme=h2c",
			"--label", "traefik.http.services." + name + ".loadbalancer.server.port=81",
		}
	}

	tl.shoal(1, slices.Concat([]string{"service", "create", "--detach", "--name", name}, route, []string{
		"--update-canary", "1", "--update-canary-share", "33%", "--update-promote", "manual", "--update-monitor", "1s",
		"--mount", "type=bind,readonly,target=/release,source=" + program, "busybox", "/release", "1",
	})...)
}

// siteVisit loads a page with its script, whose name it returns, or makes a call.
type siteVisit func(context.Context) (string, error)

func (tl *testLab) keepVisiting(visit siteVisit) {
	var running sync.WaitGroup
	tl.t.Cleanup(running.Wait)
	running.Go(func() {
		for pace := rate.NewLimiter(10, 1); pace.Wait(tl.t.Context()) == nil; {
			_, _ = visit(tl.t.Context()) // the edge counts the errors
		}
	})
}

// wantWholePages checks that each page gets its script, and that a client with cookies sees one version.
func (tl *testLab) wantWholePages(service string) {
	all := map[string]int{}
	for i := range 100 {
		hasCookies := i%2 == 0
		visit, seen := tl.newPageLoader(service, hasCookies), map[string]int{}
		for range 5 {
			script, err := visit(tl.t.Context())
			tl.check(err)
			seen[script]++
			all[script]++
		}
		if hasCookies && len(seen) != 1 {
			tl.t.Errorf("a visitor got %v, want one version", seen)
		}
	}

	if len(all) != 2 {
		tl.t.Errorf("the visitors got %v, want both versions", all)
	}
}

func (tl *testLab) newSiteClient() *http.Client {
	transport := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return lab.Dial(ctx, lab.ClientNamespace, network, tl.Host(1).Addr+":80")
	}}
	tl.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: 30 * time.Second}
}

func (tl *testLab) newPageLoader(service string, hasCookies bool) siteVisit {
	client := tl.newSiteClient()
	if hasCookies {
		client.Jar, _ = cookiejar.New(nil) // never fails
	}

	return func(ctx context.Context) (string, error) {
		script, err := getOfSite(ctx, client, service, "/")
		if err != nil {
			return "", err
		}
		return getOfSite(ctx, client, service, script)
	}
}

func getOfSite(ctx context.Context, client *http.Client, service, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+service+".example.test"+path, nil)
	if err != nil {
		return "", err
	}

	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", path, resp.Status)
	}
	return string(body), err
}

func (el edgeLab) newCaller(service string) siteVisit {
	conn, err := grpc.NewClient("passthrough:///"+service+".example.test",
		grpc.WithTransportCredentials(credentials.NewClientTLSFromCert(el.roots, "")),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return lab.Dial(ctx, lab.ClientNamespace, "tcp", el.Host(1).Addr+":443")
		}))
	el.check(err)
	el.t.Cleanup(func() { conn.Close() })

	return func(ctx context.Context) (string, error) {
		conn.ResetConnectBackoff()
		_, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		return "", err
	}
}
