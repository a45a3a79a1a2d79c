package network_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/e2e"
)

// databaseFile has a web server on PostgreSQL's port. %d is the published port.
const databaseFile = `services:
  db: {image: busybox, command: "httpd -f -p 5432 -h /etc", init: true, ports: ["%d:5432"]}
`

// TestADatabasePortStaysOnLoopback deploys from a script and in the console, on a node with a public address.
func TestADatabasePortStaysOnLoopback(t *testing.T) {
	lt := e2e.Laptop{TestLab: e2e.NewLab(t, 1)}
	lt.RunOn(1, "ip link add public type bridge && ip addr add 203.0.113.7/32 dev public && ip link set public up")
	lt.CLI(1, "swarm", "init", "--advertise-addr", lt.Host(1).Addr)

	deploy := func(stack string, port int) string {
		lt.WriteFile(stack+".yaml", fmt.Appendf(nil, databaseFile, port))
		return fmt.Sprintf("$ROOT/bin/shoal -H unix://%s deploy -p %s -f %[2]s.yaml", lt.Host(1).Socket, stack)
	}
	wantOnlyLoopback := func(port int) {
		t.Helper()
		lt.WaitFor(time.Minute, "the port answers on 127.0.0.1", func(ctx context.Context) error {
			return lt.Command(ctx, 1, "curl", "-sf", fmt.Sprintf("127.0.0.1:%d/passwd", port)).Run()
		})
		lt.Run(fmt.Sprintf("! curl -s -m 2 %s:%d", lt.Host(1).Addr, port))
	}

	const warning = "PostgreSQL's port 5432 to anyone"
	flatten := func(out string) string { return strings.Join(strings.Fields(out), " ") }
	lt.Run(deploy("open", 5433) + " --unlock 5433")
	lt.Run("curl -sf " + lt.Host(1).Addr + ":5433/passwd")
	lt.WaitFor(time.Minute, "status warns of the port that was opened", func(context.Context) error {
		out, err := lt.TryCLI(1, "status", "open")
		if !strings.Contains(flatten(out), warning) {
			return fmt.Errorf("it prints %s (%v)", out, err)
		}
		return nil
	})

	if out := lt.Run(deploy("shop", 5432), "only on 127.0.0.1"); strings.Contains(flatten(out), warning) {
		t.Error("the deploy warns of a port that it has closed")
	}
	lt.Run(deploy("shop", 5432), "Nothing has changed")
	wantOnlyLoopback(5432)

	// Neither a rename nor a removal opens that port, or one that was closed by hand.
	renamed := deploy("shop", 5432) + " --prune"
	lt.Run("sed -i s/db:/pg:/ shop.yaml && "+renamed, "keeps its bind address")
	wantOnlyLoopback(5432)
	lt.CLI(1, "service", "update", "--label-add", "shoal.publish.address=127.0.0.1", "--detach", "open_db")
	lt.CLI(1, "stack", "rm", "--wait", "shop", "open")
	lt.Run(renamed, "keeps its bind address")
	lt.Run(deploy("open", 5433))
	wantOnlyLoopback(5432)
	wantOnlyLoopback(5433)

	lt.CLI(1, "console", "serve", "--self-signed")
	rules := "MAP " + lt.Host(1).Addr + " " + lt.ForwardFromLoopback(lt.ListenerAddress(1)) + ", MAP * ~NOTFOUND"
	s := &e2e.GitStory{Pl: e2e.PreviewLab{FollowLab: e2e.FollowLab{TestLab: lt.TestLab}}}
	s.Chromium = browser.Start(t, chromedp.Flag("host-resolver-rules", rules), chromedp.IgnoreCertErrors)
	s.SignIn("kim", "operator:blog")

	s.Press("New stack")
	s.Fill("Name of the stack", "blog")
	s.Fill("compose.yaml", fmt.Sprintf(databaseFile, 5434))
	s.Press("Show changes")
	s.See("port 5434/tcp only on 127.0.0.1")
	s.Press("Deploy this change")
	s.See("blog_db up 1/1")
	wantOnlyLoopback(5434)
	s.See("5434/tcp blog_db bind address in force Requires an admin")
}

// siteFile has a site with more labels, and a program that a variable replaces.
const siteFile = `services:
  web:
    image: busybox
    command: httpd -f -h /etc
    init: true
    environment: {VERSION: "%d"}
    deploy: {update_config: {monitor: 100ms}, labels: {shoal.http: "tools.example.test=80"%s}}
`

// TestTheConsoleKeepsALock takes a site's sign-in away in each way that an operator has in the console.
func TestTheConsoleKeepsALock(t *testing.T) {
	const signIn = ", shoal.http.sign-in: 'true'"
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	tl.EnableEdge(1)
	tl.CLI(1, "console", "serve", "--self-signed")

	deploy := func(version int, labels string) {
		tl.CLI(1, "deploy", "-p", "tools", "-f", tl.WriteTempFile(fmt.Sprintf(siteFile, version, labels)))
	}
	wantAccess := func(access string) {
		t.Helper()
		if got := strings.Join(strings.Fields(tl.CLI(1, "ports")), " "); !strings.Contains(got, "tools_web "+access) {
			t.Fatalf("got %s, want a site for %s", got, access)
		}
	}
	deploy(1, "")
	deploy(2, signIn)

	rules := "MAP " + tl.Host(1).Addr + " " + tl.ForwardFromLoopback(tl.ListenerAddress(1)) + ", MAP * ~NOTFOUND"
	s := &e2e.GitStory{Pl: e2e.PreviewLab{FollowLab: e2e.FollowLab{TestLab: tl}}}
	s.Chromium = browser.Start(t, chromedp.Flag("host-resolver-rules", rules), chromedp.IgnoreCertErrors)
	s.SignIn("kim", "operator:tools")
	const noDialog = `!document.querySelector("dialog")`

	s.See("tools_web up 1/1")
	s.Visit("#/service/tools_web")
	s.Press("Roll back tools_web")
	s.SeeIn("dialog", "keeps its later protected routes")
	s.Press("Roll back")
	s.Until(noDialog)
	wantAccess("sign-in")

	s.Visit("#/stack/tools")
	s.Press("Unlock tools.example.test", "Unlock")
	s.See("unlocked for the next change")
	s.Press("Undo unlock of tools.example.test", "Undo unlock")
	s.See("tools_web login in force")

	s.Press("Edit")
	s.Fill("file", fmt.Sprintf(siteFile, 3, ""))
	s.Press("Show changes")
	s.See("without its login")
	s.Until(`document.querySelector(".review .end button").ariaDisabled === "true"`)
	s.Press("Unlock tools.example.test", "Deploy this change")
	s.See("Deploys")
	s.SeeNo("Locked address")
	wantAccess("anyone")
}
