package network_test

import (
	"regexp"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestBehindUfw follows Shoal's advice on two hosts with ufw. The task is on the one that the client does not call.
func TestBehindUfw(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	ufw, entry := tl.EnableUfw(1), tl.Host(1)
	tl.EnableUfw(2)
	tl.ReloadWith(1, "firewall", "manage")
	tl.ReloadWith(2, "firewall", "manage")
	tl.CreateSwarm(2, 1)
	tl.CLI(1, "service", "create", "--detach", "--publish", "5432:80", "--publish", "5433:81",
		"--label", "shoal.publish.from.5433=192.0.2.1", "--constraint", "node.role==worker", "hello:1")

	say := func(command string, wants ...string) string {
		t.Helper()
		args := append([]string{"bin/shoal", "--host", "unix://" + entry.Socket}, strings.Fields(command)...)
		out, _ := tl.Command(t.Context(), 1, args...).CombinedOutput() // the doctor fails with a finding
		for _, want := range wants {
			if !strings.Contains(string(out), want) {
				t.Fatalf("shoal %s: got %s, want %q", command, out, want)
			}
		}

		return string(out)
	}
	wantPorts := func(published, own bool) {
		t.Helper()
		for _, addr := range []string{entry.Addr, entry.Addr6} {
			tl.WaitPortState(addr, "5432", published)
			tl.WaitPortState(addr, "443", own)
			tl.WaitPortState(addr, "8443", own)
		}
	}

	say("edge enable --yes --email ops@example.test --ca https://"+lab.Authority+"/dir",
		"WARNING: on node1", "ufw allow 80/tcp && ufw allow 443/tcp")
	say("console serve --self-signed", "WARNING: on node1", "ufw allow 8443/tcp")
	ufw("deny 5432,5433/tcp")
	wantPorts(true, false)

	report := say("doctor --read-only", "ufw denies 5432/tcp, but", "shoal.publish.from.5432")
	if strings.Contains(report, "5433/tcp") {
		t.Errorf("got %s, want no word of the port that has a list", report)
	}

	for _, remedy := range regexp.MustCompile(`(?:run:|&&) ufw ([^&\n]+)`).FindAllStringSubmatch(report, -1) {
		ufw(remedy[1])
	}

	ufw("reload")
	wantPorts(false, true)
	report = say("doctor --read-only", "ufw-user-forward closes the published 5432/tcp")
	if strings.Contains(report, "ufw allow") || strings.Contains(report, "ufw denies") {
		t.Errorf("got %s, want no further advice", report)
	}
}
