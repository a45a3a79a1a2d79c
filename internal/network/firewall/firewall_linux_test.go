package firewall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"

	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/test/need"
)

// host is a network namespace with rules of other programs in it.
type host struct {
	t    *testing.T
	name string
	ns   *netns.Namespace
}

var hosts atomic.Int64

func newHost(t *testing.T, needs ...string) *host {
	t.Helper()
	need.Root(t)

	need.Programs(t, append(needs, "nft", "ip", "nsenter")...)

	h := &host{t: t, name: fmt.Sprintf("shoalt-fw-%d-%d", os.Getpid(), hosts.Add(1))}
	if out, err := exec.Command("ip", "netns", "add", h.name).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	t.Cleanup(func() { _ = exec.Command("ip", "netns", "del", h.name).Run() })
	ns, err := netns.Open("/run/netns/" + h.name)
	if err != nil {
		t.Fatal(err)
	}

	h.ns = ns
	t.Cleanup(func() { ns.Close() })
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+t.TempDir()) // away from the machine's own firewalld
	return h
}

// do calls fn in the namespace.
func (h *host) do(fn func() error) {
	h.t.Helper()
	if err := h.ns.Do(fn); err != nil {
		h.t.Fatal(err)
	}
}

func (h *host) run(ctx context.Context, input string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--net=/run/netns/" + h.name}, args...)...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.Output()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(exit.Stderr))
	}
	return out, err
}

// sh runs a shell script in the namespace and returns its output.
func (h *host) sh(script string) string {
	h.t.Helper()
	out, err := h.run(h.t.Context(), "", "sh", "-ec", script)
	if err != nil {
		h.t.Fatalf("%s: %v", script, err)
	}
	return string(out)
}

func (h *host) nft(ctx context.Context, input string, args ...string) ([]byte, error) {
	return h.run(ctx, input, append([]string{"nft"}, args...)...)
}

func (h *host) read() (r *Ruleset) {
	h.t.Helper()
	h.do(func() (err error) {
		r, err = Read(h.t.Context(), h.nft)
		return err
	})
	return r
}

func (h *host) obstacles(q Traffic, ports ...Port) []Obstacle {
	h.t.Helper()
	r := h.read()
	return append(r.PortObstacles(q, ports...), r.Obstacles(q)...)
}

// Scripts that install the rules of other programs.
const (
	dockerd = `
iptables-nft -P FORWARD DROP
for c in DOCKER-USER DOCKER-FORWARD DOCKER-BRIDGE DOCKER-CT DOCKER; do iptables-nft -N $c; done
iptables-nft -A DOCKER-USER -j RETURN
iptables-nft -A FORWARD -j DOCKER-USER
iptables-nft -A FORWARD -j DOCKER-FORWARD
iptables-nft -A DOCKER-FORWARD -j DOCKER-CT
iptables-nft -A DOCKER-FORWARD -j DOCKER-BRIDGE
iptables-nft -A DOCKER-FORWARD -i docker0 -j ACCEPT
iptables-nft -A DOCKER-CT -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables-nft -A DOCKER-BRIDGE -o docker0 -j DOCKER
iptables-nft -A DOCKER ! -i docker0 -o docker0 -j DROP
`
	ufw = `
for c in INPUT FORWARD; do iptables-nft -P $c DROP; done
for c in ufw-before-input ufw-not-local ufw-user-input ufw-before-forward ufw-user-forward ufw-after-logging-forward ufw-reject-forward; do iptables-nft -N $c; done
iptables-nft -A INPUT -j ufw-before-input
iptables-nft -A ufw-before-input -i lo -j ACCEPT
iptables-nft -A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables-nft -A ufw-before-input -m conntrack --ctstate INVALID -j DROP
iptables-nft -A ufw-before-input -j ufw-not-local
for t in LOCAL MULTICAST BROADCAST; do iptables-nft -A ufw-not-local -m addrtype --dst-type $t -j RETURN; done
iptables-nft -A ufw-not-local -j DROP
iptables-nft -A ufw-before-input -j ufw-user-input
iptables-nft -A ufw-user-input -p tcp --dport 22 -j ACCEPT
iptables-nft -A FORWARD -j ufw-before-forward
iptables-nft -A FORWARD -j ufw-after-logging-forward
iptables-nft -A FORWARD -j ufw-reject-forward
iptables-nft -A ufw-before-forward -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables-nft -A ufw-before-forward -p icmp --icmp-type echo-request -j ACCEPT
iptables-nft -A ufw-before-forward -j ufw-user-forward
iptables-nft -A ufw-after-logging-forward -m limit --limit 3/min -j LOG --log-prefix "[UFW BLOCK] "
`
	firewalld = `nft -f - <<'X'
table inet firewalld {
	chain filter_INPUT {
		type filter hook input priority 10; policy accept;
		ct state { established, related } accept
		ct status dnat accept
		iifname "lo" accept
		ct state invalid drop
		jump filter_INPUT_ZONES
		reject with icmpx admin-prohibited
	}
	chain filter_INPUT_ZONES { goto filter_IN_public; }
	chain filter_IN_public { jump filter_IN_public_allow; meta l4proto { icmp, ipv6-icmp } accept; }
	chain filter_IN_public_allow { tcp dport 22 accept; }
	chain filter_FORWARD {
		type filter hook forward priority 10; policy accept;
		ct state { established, related } accept
		ct status dnat accept
		iifname "lo" accept
		ct state invalid drop
		jump filter_FORWARD_ZONES
		reject with icmpx admin-prohibited
	}
	chain filter_FORWARD_ZONES { iifname "eth0" goto filter_FWD_public; goto filter_FWD_public; }
	chain filter_FWD_public { meta l4proto { icmp, ipv6-icmp } accept; }
}
X
`
	// firewalld's chain for IPv6_rpfilter=yes, its default.
	rpfilterChain = `chain filter_PREROUTING { type filter hook prerouting priority -290; policy accept; icmpv6 type { nd-router-advert, nd-neighbor-solicit } accept; meta nfproto ipv6 fib saddr . mark . iif oif missing drop; }`
	rpfilter      = `nft 'table inet firewalld { ` + rpfilterChain + `; }'
`
	customRules = `nft 'table inet filter { chain forward { type filter hook forward priority 0; policy drop; ct state vmap { established : accept, related : accept, invalid : drop } ; }; }'
`
	kubeProxy = `nft -f - <<'X'
table ip kube-proxy {
	map service-ips { type ipv4_addr . inet_proto . inet_service : verdict; }
	chain filter-forward { type filter hook forward priority -110; policy accept; ct state new jump service-endpoints-check; ct state new jump cluster-ips-check; }
	chain service-endpoints-check { ip daddr . meta l4proto . th dport vmap @service-ips; }
	chain cluster-ips-check { ip daddr 10.96.0.0/12 reject; }
	chain nat-prerouting { type nat hook prerouting priority dstnat; policy accept; }
}
X
iptables-nft -N KUBE-FORWARD
iptables-nft -A FORWARD -m comment --comment "kubernetes forwarding rules" -j KUBE-FORWARD
iptables-nft -A KUBE-FORWARD -m conntrack --ctstate INVALID -j DROP
iptables-nft -A KUBE-FORWARD -m mark --mark 0x4000/0x4000 -j ACCEPT
`
)

func TestObstacles(t *testing.T) {
	const forwarded = "traffic from containers and traffic to published ports and traffic to tasks on other nodes and traffic from other nodes to tasks"
	for name, c := range map[string]struct {
		rules string
		q     Traffic
		ports []Port
		want  []string
	}{
		"nothing": {rules: "true"},
		"dockerd": {
			rules: dockerd,
			want: []string{"chain FORWARD of table ip filter (docker) drops " + forwarded + ", by its policy; " +
				"run: " + manageRemedy},
		},
		"dockerd with that": {
			rules: dockerd +
				"iptables-nft -I DOCKER-USER -i shoal+ -j ACCEPT\niptables-nft -I DOCKER-USER -o shoal+ -j ACCEPT",
		},
		"dockerd with half of that": {
			rules: dockerd + "iptables-nft -I DOCKER-USER -o shoal+ -j ACCEPT",
			want: []string{
				"chain FORWARD of table ip filter (docker) drops traffic from containers, by its policy; " +
					"run: " + manageRemedy},
		},
		"ufw": {rules: ufw, ports: swarmPorts, want: []string{
			"chain INPUT of table ip filter (ufw) drops the swarm's port 2377/tcp and tunnels, port 4789/udp, by its policy; run: ufw allow 2377/tcp && ufw allow 4789/udp",
			"chain FORWARD of table ip filter (ufw) drops " + forwarded +
				", by its policy; run: ufw route allow in on shoal+ && ufw route allow out on shoal+"}},
		"ufw with ports": {rules: ufw + "iptables-nft -P FORWARD ACCEPT\niptables-nft -A ufw-user-input -p tcp --dport 2000:3000 -j ACCEPT\niptables-nft -A ufw-user-input -p udp --dport 4789 -j ACCEPT",
			ports: swarmPorts},
		"firewalld": {rules: firewalld, ports: swarmPorts, want: []string{
			"chain filter_INPUT of table inet firewalld (firewalld) drops the swarm's port 2377/tcp and tunnels, port 4789/udp, by one of its rules; " +
				"run: firewall-cmd --permanent --add-port=2377/tcp --add-port=4789/udp && firewall-cmd --reload",
			"chain filter_FORWARD of table inet firewalld (firewalld) drops traffic from containers and traffic from other nodes to tasks, by one of its rules; " +
				"run: firewall-cmd --permanent --zone=trusted --add-interface=shoal+ && firewall-cmd --reload"}},
		"firewalld's filter of ways back": {rules: rpfilter, q: Traffic{IPv6: true}, want: []string{
			"chain filter_PREROUTING of table inet firewalld (firewalld) drops traffic from other nodes to tasks over IPv6, by one of its rules; " +
				"run: sed -i 's/^IPv6_rpfilter=.*/IPv6_rpfilter=no/' /etc/firewalld/firewalld.conf && firewall-cmd --reload"}},
		"the same without IPv6": {rules: rpfilter},
		"a loose one": {
			rules: strings.ReplaceAll(rpfilter, ". mark . iif", ". mark"),
			q:     Traffic{IPv6: true},
		},
		"a user's": {
			rules: strings.ReplaceAll(strings.ReplaceAll(rpfilter, "firewalld", "own"), "meta nfproto ipv6", ""),
			want: []string{
				"chain filter_PREROUTING of table inet own drops traffic from other nodes to tasks, by one of its rules; " +
					`run: nft 'insert rule inet own filter_PREROUTING index 1 iifname "shoal*" accept'` + unsavedNote},
		},
		"kube-proxy": {rules: kubeProxy},
		"own rules": {
			rules: customRules,
			want: []string{"chain forward of table inet filter drops " + forwarded + ", by its policy; " +
				`run: nft 'add rule inet filter forward iifname "shoal*" accept; add rule inet filter forward oifname "shoal*" accept'` + unsavedNote},
		},
		"an address that may be ours": {
			rules: customRules + "nft add rule inet filter forward ip saddr 10.0.0.0/8 accept",
			want: []string{
				"chain forward of table inet filter may drop " + forwarded + ", by its policy; " +
					`run: nft 'add rule inet filter forward iifname "shoal*" accept; add rule inet filter forward oifname "shoal*" accept'` + unsavedNote},
		},
		"a set of interfaces": {
			rules: customRules + `nft add rule inet filter forward iifname '{ "eth0", "shoal-gw", "shoal-vx" }' accept`,
			q:     Traffic{Uplink: "eth0"},
		},
		"the way out is known": {
			rules: customRules + `nft add rule inet filter forward iifname eth0 accept; nft add rule inet filter forward iifname '"shoal*"' accept`,
			q:     Traffic{Uplink: "eth0"},
		},
		"bridged": {
			rules: strings.ReplaceAll(customRules, "policy drop", "policy accept") +
				`nft add rule inet filter forward iifname shoal-gw oifname shoal-gw drop`,
			q: Traffic{Bridged: true},
			want: []string{
				"chain forward of table inet filter drops traffic between containers, by one of its rules; " +
					"run: nft list chain inet filter forward"},
		},
		"not bridged": {
			rules: strings.ReplaceAll(customRules, "policy drop", "policy accept") +
				`nft add rule inet filter forward iifname shoal-gw oifname shoal-gw drop`,
		},
		"IPv6 only": {
			rules: `nft 'table ip6 filter { chain forward { type filter hook forward priority 0; policy drop; }; }'`,
		},
		"IPv6 only, with it": {
			rules: `nft 'table ip6 filter { chain forward { type filter hook forward priority 0; policy drop; }; }'`,
			q:     Traffic{IPv6: true},
			want: []string{
				"chain forward of table ip6 filter drops traffic from containers over IPv6 and traffic to published ports over IPv6 and traffic to tasks on other nodes over IPv6 and traffic from other nodes to tasks over IPv6, by its policy; " +
					`run: nft 'add rule ip6 filter forward iifname "shoal*" accept; add rule ip6 filter forward oifname "shoal*" accept'` + unsavedNote},
		},
		"dockerd's for IPv6": {
			rules: `ip6tables-nft -P FORWARD DROP; ip6tables-nft -N DOCKER-USER; ip6tables-nft -A FORWARD -j DOCKER-USER`,
			q:     Traffic{IPv6: true},
			want: []string{
				"chain FORWARD of table ip6 filter (docker) drops traffic from containers over IPv6 and traffic to published ports over IPv6 and traffic to tasks on other nodes over IPv6 and traffic from other nodes to tasks over IPv6, by its policy; " +
					"run: " + manageRemedy},
		},
		"both, of which one family may pass": {
			rules: strings.ReplaceAll(customRules, "policy drop", "policy accept") +
				`nft add rule inet filter forward meta nfproto ipv6 iifname shoal-gw drop`,
			q: Traffic{IPv6: true},
			want: []string{
				"chain forward of table inet filter drops traffic from containers over IPv6, by one of its rules; " +
					"run: nft list chain inet filter forward"},
		},
		"a table of ours": {
			rules: `nft 'table ip shoal { chain forward { type filter hook forward priority -1; policy drop; }; }'`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			needs := []string{}
			if strings.Contains(c.rules, "iptables-nft") {
				needs = append(needs, "iptables-nft")
			}

			h := newHost(t, needs...)
			h.sh(c.rules)
			var got []string
			for _, o := range h.obstacles(c.q, c.ports...) {
				got = append(got, o.String()+"; run: "+o.Remedy(fstest.MapFS{}))
			}

			if !slices.Equal(got, c.want) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(c.want, "\n"))
			}
		})
	}
}

// TestRemedies runs the suggested commands and checks that the obstacles are gone.
func TestRemedies(t *testing.T) {
	for name, rules := range map[string]string{
		"a policy":    customRules,
		"a catch-all": customRules + "nft add rule inet filter forward reject",
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t, "iptables-nft")
			h.sh(rules)
			for _, o := range h.obstacles(Traffic{}) {
				h.sh(o.Remedy(fstest.MapFS{}))
			}

			if left := h.obstacles(Traffic{}); len(left) > 0 {
				t.Errorf("still in the way: %v", left)
			}
		})
	}
}

func (h *host) keeper(manage bool) *Watcher {
	return NewWatcher(Config{
		Nft:     h.nft,
		Traffic: func() Traffic { return Traffic{IPv6: true} },
		Generation: func() (uint32, error) {
			// Report a change every time, since the real generation is in another namespace.
			return uint32(hosts.Add(1)), nil
		},
	}, manage)
}

func (h *host) refresh(k *Watcher) {
	h.t.Helper()
	h.do(func() error { return k.refresh(h.t.Context()) })
}

func TestKeeperManages(t *testing.T) {
	for name, rules := range map[string]string{"dockerd": dockerd, "ufw": ufw, "plain": oracle} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t, "iptables-nft")
			h.sh(rules)
			// Unrelated rules, which must stay untouched.
			h.sh(strings.ReplaceAll(customRules, "policy drop", "policy accept"))
			before := h.sh("nft -s list ruleset")
			k := h.keeper(false)
			h.refresh(k)
			if k.Warning() == "" || h.sh("nft -s list ruleset") != before {
				t.Fatalf("warning is %q; an unmanaged watcher must not change rules", k.Warning())
			}

			k.SetManaged(true)
			h.refresh(k)
			if got := k.Warning(); got != "" {
				t.Errorf("still in the way: %s", got)
			}

			ours := func() int { return strings.Count(h.sh("nft list chain ip filter FORWARD"), ruleComment) }
			if ours() != 2 {
				t.Errorf("%d rules of ours in FORWARD, want 2", ours())
			}

			var rest []string
			for line := range strings.Lines(h.sh("nft -s list ruleset")) {
				if !strings.Contains(line, ruleComment) {
					rest = append(rest, line)
				}
			}

			if strings.Join(rest, "") != before {
				t.Errorf("more than our rules changed:\n%s\nbefore\n%s", strings.Join(rest, ""), before)
			}

			if out := h.sh("iptables-nft -S"); strings.Count(out, "shoal+") != 2 {
				t.Errorf("iptables does not show our rules as its own:\n%s", out)
			}

			h.refresh(k)
			if ours() != 2 {
				t.Errorf("%d rules of ours after a second scan", ours())
			}

			h.sh("nft delete table ip filter" + rules) // a reload
			h.refresh(k)
			if ours() != 2 || k.Warning() != "" {
				t.Errorf("%d rules of ours after a reload, and %q", ours(), k.Warning())
			}

			// A daemon without managed mode removes the rules of its predecessor.
			k = h.keeper(false)
			h.refresh(k)
			if ours() != 0 || k.Warning() == "" {
				t.Errorf("%d rules of ours are left, and %q", ours(), k.Warning())
			}
		})
	}
}

// TestComplaint checks that the worst obstacle is reported, since a task's status has room for only one.
func TestComplaint(t *testing.T) {
	h := newHost(t)
	h.sh(strings.Replace(firewalld, "table inet firewalld {", "table inet firewalld {\n"+rpfilterChain, 1))
	k := h.keeper(false)
	h.refresh(k)
	if all, got := k.lastObstacles(), k.Warning(); len(all) != 2 || !strings.HasPrefix(got, "chain filter_FORWARD ") {
		t.Errorf("of %v it is %q", all, got)
	}
}

func TestKeeperLooksWhenSomethingChanged(t *testing.T) {
	var lists, gen int
	k := NewWatcher(Config{
		Generation: func() (uint32, error) { return uint32(gen), nil }, Traffic: func() Traffic { return Traffic{} },
		Nft: func(context.Context, string, ...string) ([]byte, error) {
			lists++
			return []byte(`{"nftables": []}`), nil
		},
	}, false)
	for _, step := range []struct{ gen, want int }{{1, 1}, {1, 1}, {2, 2}, {2, 2}} {
		gen = step.gen
		if err := k.refresh(t.Context()); err != nil || lists != step.want {
			t.Errorf("generation %d: %d lists, %v, want %d", gen, lists, err, step.want)
		}
	}

	k.SetManaged(true)
	if err := k.refresh(t.Context()); err != nil || lists != 3 {
		t.Errorf("after a mode change: %d scans, %v", lists, err)
	}

	if (*Watcher)(nil).Warning() != "" {
		t.Error("no keeper complains")
	}
}

func FuzzParse(f *testing.F) {
	for _, s := range []string{
		`{"nftables": [{"chain": {"family": "ip", "table": "filter", "name": "FORWARD", "hook": "forward", "policy": "drop"}}]}`,
		`{"nftables": [{"chain": {"family": "ip", "table": "t", "name": "a", "hook": "forward"}}, {"rule": {"family": "ip", "table": "t", "chain": "a", "expr": [{"jump": {"target": "a"}}]}}]}`,
		`{"nftables": [{"chain": {"family": "ip", "table": "t", "name": "a", "hook": "input"}}, {"rule": {"family": "ip", "table": "t", "chain": "a", "expr": [
			{"match": {"op": "in", "left": {"ct": {"key": "state"}}, "right": ["new"]}}, {"vmap": {"key": {"concat": [{"meta": {"key": "iifname"}}]}, "data": {"set": [[{"concat": ["x"]}, {"drop": null}]]}}}]}}]}`,
		`{"nftables": [{"chain": {"family": "ip", "table": "t", "name": "a", "hook": "input"}}, {"rule": {"family": "ip", "table": "t", "chain": "a", "expr": [{"match": {"op": "==", "left": {"&": [{"ct": {}}, []]}, "right": []}}]}}]}`,
	} {
		f.Add([]byte(s))
	}

	f.Fuzz(func(_ *testing.T, data []byte) {
		r, err := parseRuleset(data)
		if err != nil {
			return
		}

		_ = r.planChanges(r.Managed())
		_ = r.FindIdleDenial(uplink, dbPort)
		for _, o := range append(r.Obstacles(uplink), r.PortObstacles(uplink, swarmPorts...)...) {
			_ = o.String() + o.Remedy(fstest.MapFS{})
		}
	})
}

var swarmPorts = []Port{
	{Purpose: "the swarm's port", Number: 2377, Proto: "tcp"},
	{Purpose: "tunnels, port", Number: 4789, Proto: "udp"},
}
