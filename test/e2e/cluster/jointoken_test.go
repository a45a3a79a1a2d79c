package cluster_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

func TestOneTimeJoinToken(t *testing.T) {
	need.Programs(t, "docker")
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(1, 1)
	want := func(got any, pattern string) {
		t.Helper()
		if !regexp.MustCompile(pattern).MatchString(fmt.Sprint(got)) {
			t.Errorf("got\n%v\nwant %q", got, pattern)
		}
	}
	wantRefusal := func(token, pattern string) {
		t.Helper()
		out, err := tl.TryCLI(3, "swarm", "join", "--token", token, tl.Host(2).Addr)
		want(fmt.Sprint(out, err), pattern)
	}

	token := tl.CLI(1, "swarm", "join-token", "--once", "-q", "manager")
	out, _ := tl.DockerCLI(2, "swarm", "join", "--token", token, tl.Host(1).Addr)
	want(out, "joined a swarm as a manager")
	wantRefusal(token, "one-time token [0-9a-f]+ was used")
	want(tl.CLI(2, "swarm", "join-token", "--list"), `manager .* node2`)

	token = tl.CLI(2, "swarm", "join-token", "--once", "-q", "worker")
	ids := strings.Fields(tl.CLI(2, "swarm", "join-token", "--list", "-q"))
	tl.CLI(2, "swarm", "join-token", "--revoke", ids[1])
	wantRefusal(token, "no longer")

	want(tl.CLI(1, "console", "activity", "--format", "{{.Who}} {{.Action}} {{.Object}} {{.Name}}"), fmt.Sprintf(
		`(?s)create join-token %[1]s\n.*join-token:%[1]s join node node2\n.* remove join-token %[2]s$`, ids[0], ids[1]))

	// An admin who works at the follower leaves.
	tl.CLI(1, "swarm", "update", "--autolock")
	ada := tl.CreateToken(1, "ada", "admin")
	asAda := func(args ...string) string {
		t.Helper()
		out, err := tl.CommandWithToken(t.Context(), 2, ada, args...).Output()
		tl.Check(err)
		return strings.TrimSpace(string(out))
	}
	tl.WaitFor(time.Minute, "node2 serves the token", func(ctx context.Context) error {
		return tl.CommandWithToken(ctx, 2, ada, "node", "ls").Run()
	})
	token = asAda("swarm", "join-token", "--once", "-q", "manager")
	asAda("token", "create", "--role", "viewer", "spare")
	for range 3 {
		asAda("swarm", "join-token", "-q", "manager")
		asAda("swarm", "unlock-key", "-q")
	}

	report, err := tl.CommandWithToken(t.Context(), 2, ada, "token", "rm", "ada").CombinedOutput()
	tl.Check(err)
	t.Logf("%s", report)
	want(string(report), `(?s)^ada\n.*join tokens that they made.*that they made: spare\n.*`+
		`join tokens, which they read on.*unlock key, which they read on.*rotate-keys\n$`)
	wantRefusal(token, "no longer")
	want(tl.CLI(1, "console", "activity", "--user", "token:ada", "--format", "{{.Action}} {{.Object}}"),
		`^read join-token\ncreate join-token\ncreate account\nread unlock-key\n(remove (join-token|account)\n?){2}$`)
}

// TestRecipeBlocksTheMetadataService loads the rules of dist/cloud-init.yaml, with a mock in place of an address.
func TestRecipeBlocksTheMetadataService(t *testing.T) {
	need.Programs(t, "nft")
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)

	var mock net.Listener
	tl.Check(lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		mock, err = net.Listen("tcp", net.JoinHostPort(lab.ClientAddr, "0"))
		return err
	}))
	defer mock.Close()
	go http.Serve(mock, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "user data") }))

	fetchIn := func(network string) string {
		out, err := tl.TryCLI(1, "run", "--rm", "--network", network, "busybox:latest",
			"wget", "-qO-", mock.Addr().String())
		return fmt.Sprint(out, err)
	}
	tl.CLI(1, "network", "create", "--driver", "overlay", "--attachable", "shop")
	if got := fetchIn("shop"); !strings.Contains(got, "user data") {
		t.Fatalf("without the rules: got %q, want the user data", got)
	}

	recipe, err := os.ReadFile(filepath.Join(tl.Root, "dist", "cloud-init.yaml"))
	tl.Check(err)
	rules := regexp.MustCompile(`(?s)table inet.*\n      }\n`).FindString(string(recipe))
	file := filepath.Join(t.TempDir(), "rules.nft")
	tl.Check(os.WriteFile(file, []byte(strings.Replace(rules, "169.254.0.0/16", lab.ClientAddr, 1)), 0o644))
	tl.RunOn(1, "nft -f "+file+" && nft -f "+file) // as after a restart of the daemon

	for network, want := range map[string]string{"shop": "refused", "bridge": "refused", "host": "user data"} {
		if got := fetchIn(network); !strings.Contains(got, want) {
			t.Errorf("on the network %s: got %q, want %q", network, got, want)
		}
	}

	report, _ := tl.TryCLI(1, "doctor") // which may fail for other reasons
	if !strings.Contains(report, "firewall") || strings.Contains(report, "block_metadata") {
		t.Errorf("got the report\n%s\nwant a check of the firewall that does not blame these rules", report)
	}
}
