package compat

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

// foreignRules installs dockerd's FORWARD chain the way dockerd does, and a table of kube-proxy.
const foreignRules = `
iptables-nft -P FORWARD DROP
iptables-nft -N DOCKER-USER
iptables-nft -N DOCKER-FORWARD
iptables-nft -A DOCKER-USER -j RETURN
iptables-nft -A FORWARD -j DOCKER-USER
iptables-nft -A FORWARD -j DOCKER-FORWARD
iptables-nft -A DOCKER-FORWARD -i docker0 -j ACCEPT
nft 'table ip kube-proxy { chain filter-forward { type filter hook forward priority -110; policy accept; ip daddr 10.96.0.0/12 reject; }; }'
`

// runShell runs a shell command in a host's network namespace, with shoal pointed at the host's daemon.
func runShell(t *testing.T, l *lab.Lab, s *lab.Solo, line string) (string, error) {
	t.Helper()
	args := s.Command("sh", "-ec", line)
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+s.Socket, "HOME="+t.TempDir(),
		"PATH="+filepath.Join(l.Root, "bin")+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// TestBesideDockerd installs a firewall that drops container traffic. The doctor's report and the task's status must
// name the chain and the fix. The daemon must open the firewall only if configured to.
func TestBesideDockerd(t *testing.T) {
	t.Parallel()
	l := openLab(t)
	need.Programs(t, "iptables-nft")

	s := startSolo(t, l, nil)
	sh := func(line string) string {
		t.Helper()
		out, err := runShell(t, l, s, line)
		if err != nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}

		return out
	}
	waitForOutput := func(line, text string) {
		t.Helper()
		eventually(t, fmt.Sprintf("%s says %q", line, text), func() error {
			if out, _ := runShell(t, l, s, line); !strings.Contains(out, text) {
				return fmt.Errorf("it says\n%s", out)
			}

			return nil
		})
	}
	const (
		chain    = "chain FORWARD of table ip filter (docker) drops traffic from containers and traffic to published ports"
		remedy   = `; run: systemctl reload shoal, after adding "firewall": "manage"`
		doctor   = "shoal doctor"
		status   = "shoal service ps --no-trunc --format '{{.CurrentState}}: {{.Error}}' web"
		filter   = "nft -s list table ip filter"
		ours     = `"shoal*" counter accept comment "shoal: firewall=manage"`
		allsWell = "no rule drops forwarded packets"
		limited  = "chain filter-forward may keep some clients from the published 8080/tcp"
	)

	sh("shoal swarm init --advertise-addr eth0")
	sh("shoal service create --quiet --name web --publish 8080:80 busybox sleep 1000")
	waitForOutput(doctor, allsWell)
	waitForOutput(status, "Running")

	sh(foreignRules)
	before := sh("nft -s list table ip filter; nft list table ip kube-proxy")
	waitForOutput(doctor, chain)
	waitForOutput(doctor, remedy)
	waitForOutput(status, chain)
	waitForOutput(status, remedy)
	if out, err := runShell(t, l, s, doctor); err == nil || !strings.Contains(out, "firewall") {
		t.Errorf("the doctor's exit code is 0:\n%s", out)
	}

	if got := sh("nft -s list table ip filter; nft list table ip kube-proxy"); got != before {
		t.Errorf("other programs' tables were changed without opting in:\n%s\nbefore\n%s", got, before)
	}

	manage := func(settings map[string]any) {
		t.Helper()
		if err := s.Configure(settings); err != nil {
			t.Fatal(err)
		}

		if err := s.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	manage(map[string]any{"firewall": "manage"})
	waitForOutput(filter, ours)
	waitForOutput(doctor, limited+`; "firewall" is "manage"`)
	eventually(t, "the task's status says nothing any more", func() error {
		if out := sh(status); strings.Contains(out, "chain") {
			return fmt.Errorf("it says %s", out)
		}

		return nil
	})
	sh("iptables-nft -F FORWARD") // as a firewall reload would
	waitForOutput(filter, ours)
	manage(nil)
	waitForOutput(doctor, chain)
	if out := sh(filter); strings.Contains(out, "shoal") {
		t.Errorf("Shoal's rules were not removed:\n%s", out)
	}

	sh("nft flush ruleset")
	waitForOutput("nft list table ip shoal", "chain forward")
	waitForOutput("nft list table ip shoal", "tcp . 8080")
	waitForOutput(doctor, allsWell)
}
