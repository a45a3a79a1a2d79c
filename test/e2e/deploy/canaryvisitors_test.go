package deploy_test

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
	"shoal.dev/shoal/test/e2e"
)

// TestCanariesSeeWhatVisitorsSee updates each service to the version of testdata/release that has its name.
func TestCanariesSeeWhatVisitorsSee(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	el := tl.EnableEdge(1)
	program := buildRelease(tl)

	outcomes := map[string]string{
		"half":      "rollback completed: canaries failed",
		"missing":   "rollback completed: canaries answered 4xx",
		"rpc-early": "rollback completed: canaries failed",
		"rpc-late":  "rollback completed: canaries failed",
		"rpc-good":  "promoted after canaries failed 0",
		"assets":    "promoted after canaries failed 0",
	}
	for name := range outcomes {
		createRelease(tl, name, program)
	}
	for name := range outcomes {
		visit := newPageLoader(tl, name, name == "missing")
		if strings.HasPrefix(name, "rpc-") {
			visit = newCaller(el, name)
		}

		tl.WaitFor(time.Minute, name+" responds", func(ctx context.Context) error { _, err := visit(ctx); return err })
		keepVisiting(tl, visit)
		tl.CLI(1, "service", "update", "--detach", "--args", "/release "+name, name)
	}

	scanner := newFirstHostClient(tl)
	keepVisiting(tl, func(ctx context.Context) (string, error) { return getOfSite(ctx, scanner, "assets", "/.env") })
	waitTrial(tl, 1, "assets", "has counted", hasCounted)
	wantWholePages(tl, "assets")
	tl.CLI(1, "service", "update", "--detach", "--update-promote", "30s", "assets")
	tl.CLI(1, "service", "update", "--detach", "--update-promote", "30s", "rpc-good")

	for name, want := range outcomes {
		if got := waitOutcome(tl, name); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

// TestCanariesAfterUpgradeOfOneManager has the previous edge beside the current one, which takes over its counts.
func TestCanariesAfterUpgradeOfOneManager(t *testing.T) {
	tl := e2e.NewPreviousLab(t, lab.Options{Nodes: 3})
	tl.CreateSwarm(3, 3)
	tl.EnableEdge(1)
	createRelease(tl.TestLab, "half", buildRelease(tl.TestLab))
	waitPlainSites(tl.TestLab, []int{1, 2, 3}, "half")
	visit(tl.TestLab, 30, []int{1, 2, 3}, "half")

	tl.Upgrade(tl.WaitLeader(1, time.Minute)%3 + 1)
	tl.CLI(1, "service", "update", "--detach", "--args", "/release half", "half")
	const rolledBack = "rollback completed: canaries failed"
	if got, want := waitOutcome(tl.TestLab, "half"), rolledBack; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func buildRelease(tl *e2e.TestLab) (program string) {
	program = filepath.Join(tl.T.TempDir(), "release")
	build := exec.CommandContext(tl.T.Context(), "go", "build", "-trimpath", "-buildvcs=false", "-o", program,
		"./test/e2e/deploy/testdata/release")
	build.Dir, build.Env = tl.Root, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		tl.T.Fatalf("%v: %s", err, out)
	}
	return program
}

func createRelease(tl *e2e.TestLab, name, program string) {
	route := []string{"--http", "http://" + name + ".example.test"}
	if strings.HasPrefix(name, "rpc-") {
		route = []string{
			"--label", "traefik.http.routers." + name + ".rule=Host(`" + name + ".example.test`)",
			"--label", "traefik.http.routers." + name + ".tls.certresolver=le",
			"--label", "traefik.http.services." + name + ".loadbalancer.server.scheme=h2c",
			"--label", "traefik.http.services." + name + ".loadbalancer.server.port=81",
		}
	}

	tl.CLI(1, slices.Concat([]string{"service", "create", "--detach", "--name", name}, route, []string{
		"--update-canary", "1", "--update-canary-share", "33%", "--update-promote", "manual", "--update-monitor", "1s",
		"--mount", "type=bind,readonly,target=/release,source=" + program, "busybox", "/release", "1",
	})...)
}

// siteVisit loads a page with its script, whose name it returns, or makes a call.
type siteVisit func(context.Context) (string, error)

func keepVisiting(tl *e2e.TestLab, visit siteVisit) {
	var running sync.WaitGroup
	tl.T.Cleanup(running.Wait)
	running.Go(func() {
		for pace := rate.NewLimiter(10, 1); pace.Wait(tl.T.Context()) == nil; {
			_, _ = visit(tl.T.Context()) // the edge counts the errors
		}
	})
}

// wantWholePages checks that each page gets its script, and that a client with cookies sees one version.
func wantWholePages(tl *e2e.TestLab, service string) {
	all := map[string]int{}
	for i := range 100 {
		hasCookies := i%2 == 0
		visit, seen := newPageLoader(tl, service, hasCookies), map[string]int{}
		for range 5 {
			script, err := visit(tl.T.Context())
			tl.Check(err)
			seen[script]++
			all[script]++
		}
		if hasCookies && len(seen) != 1 {
			tl.T.Errorf("a visitor got %v, want one version", seen)
		}
	}

	if len(all) != 2 {
		tl.T.Errorf("the visitors got %v, want both versions", all)
	}
}

func newFirstHostClient(tl *e2e.TestLab) *http.Client {
	transport := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return lab.Dial(ctx, lab.ClientNamespace, network, tl.Host(1).Addr+":80")
	}}
	tl.T.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: 30 * time.Second}
}

func newPageLoader(tl *e2e.TestLab, service string, hasCookies bool) siteVisit {
	client := newFirstHostClient(tl)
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

func newCaller(el e2e.EdgeLab, service string) siteVisit {
	conn, err := grpc.NewClient("passthrough:///"+service+".example.test",
		grpc.WithTransportCredentials(credentials.NewClientTLSFromCert(el.Roots, "")),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return lab.Dial(ctx, lab.ClientNamespace, "tcp", el.Host(1).Addr+":443")
		}))
	el.Check(err)
	el.T.Cleanup(func() { conn.Close() })

	return func(ctx context.Context) (string, error) {
		conn.ResetConnectBackoff()
		_, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		return "", err
	}
}
