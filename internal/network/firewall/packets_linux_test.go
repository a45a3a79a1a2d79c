package firewall

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"shoal.dev/shoal/test/firewalls"
)

const (
	repository = "../../.."

	friend, stranger = "192.0.2.77", "192.0.2.99"
	allOpen          = "friend:web friend:db stranger:web stranger:db egress"
	dbClosed         = "friend:web stranger:web egress"
)

var (
	uplink  = Traffic{Uplink: "eth0"}
	webPort = Published{Proto: "tcp", Number: 8080, Target: 80}
	dbPort  = Published{Proto: "tcp", Number: 15432, Target: 5432}
)

// router is a host that publishes two ports of a container to an outside with two addresses.
type router struct {
	*host
	outside, container *host
}

func newRouter(t *testing.T) *router {
	r := &router{newHost(t, "iptables-nft"), newHost(t), newHost(t)}
	r.sh(fmt.Sprintf(`echo 1 >/proc/sys/net/ipv4/ip_forward
		ip link add eth0 up type veth peer name eth0 netns %s; ip addr add 192.0.2.1/24 dev eth0
		ip link add shoal-gw up type veth peer name eth0 netns %s; ip addr add 10.9.0.1/24 dev shoal-gw
		nft 'table ip shoal { chain publish { type nat hook prerouting priority dstnat;
			tcp dport 8080 dnat to 10.9.0.2:80; tcp dport 15432 dnat to 10.9.0.2:5432; }; }'`,
		r.outside.name, r.container.name))
	r.outside.sh(fmt.Sprintf(`ip link set eth0 up; ip addr add %s/24 dev eth0; ip addr add %s/24 dev eth0
		ip route add default via 192.0.2.1`, friend, stranger))
	r.container.sh("ip link set eth0 up; ip addr add 10.9.0.2/24 dev eth0; ip route add default via 10.9.0.1")

	r.container.listen(":80")
	r.container.listen(":5432")
	r.outside.listen(":443")
	return r
}

func (h *host) listen(addr string) {
	h.do(func() error {
		l, err := net.Listen("tcp4", addr)
		if err == nil {
			h.t.Cleanup(func() { l.Close() })
		}
		return err
	})
}

// connects reports whether a handshake succeeds. The kernel alone makes it, so a short wait tells of a drop.
func (h *host) connects(from, to string, isExpected bool) bool {
	d := net.Dialer{Timeout: 200 * time.Millisecond, LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	if isExpected {
		d.Timeout = 10 * time.Second
	}

	return h.ns.Do(func() error {
		conn, err := d.Dial("tcp4", to)
		if err != nil {
			return err
		}
		return conn.Close()
	}) == nil
}

// wantOpen tries each way of allOpen with real packets, and checks that the trace agrees with them.
func (r *router) wantOpen(when, want string) {
	r.t.Helper()
	var wg sync.WaitGroup
	try := func(name string, h *host, from, to string, passage Passage) bool {
		isWanted := strings.Contains(want, name)
		if isWanted && passage.Closed || !isWanted && passage.Limits == 0 {
			r.t.Errorf("%s, %s: got the trace %+v, want open=%v", when, name, passage, isWanted)
		}

		wg.Go(func() {
			if got := h.connects(from, to, isWanted); got != isWanted {
				r.t.Errorf("%s, %s: got open=%v, want %v", when, name, got, isWanted)
			}
		})
		return isWanted
	}

	rules := r.read()
	try("egress", r.container, "10.9.0.2", stranger+":443", rules.traceEgress(uplink))
	for name, port := range map[string]Published{"web": webPort, "db": dbPort} {
		passage, to := rules.TracePort(uplink, port), fmt.Sprint("192.0.2.1:", port.Number)
		toFriend := try("friend:"+name, r.outside, friend, to, passage)
		toStranger := try("stranger:"+name, r.outside, stranger, to, passage)
		if !toFriend && !passage.Closed || toStranger && passage.Limits > 0 {
			r.t.Errorf("%s, %s: got the trace %+v, want a certain one for %q", when, name, passage, want)
		}
	}

	wg.Wait()
}

// addOldAccepts does what version 0.3.0 did.
func (h *host) addOldAccepts(chain string) {
	for _, side := range []string{"iifname", "oifname"} {
		h.sh(fmt.Sprintf(`nft 'insert rule %s %s "shoal*" counter accept comment %q'`, chain, side, ruleComment))
	}
}

func addToPath(t *testing.T, program string) {
	t.Setenv("PATH", filepath.Dir(program)+":"+os.Getenv("PATH"))
}

// oracle has the shape of the rules in Oracle Cloud's Ubuntu.
const oracle = `
iptables -A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
iptables -A INPUT -p tcp -m state --state NEW -m tcp --dport 2377 -j ACCEPT
iptables -A INPUT -j REJECT --reject-with icmp-host-prohibited
iptables -A FORWARD -j REJECT --reject-with icmp-host-prohibited
`

func TestTheAdminsRulesWin(t *testing.T) {
	const (
		user    = "iptables -I DOCKER-USER "
		policy  = "iptables -P FORWARD DROP"
		logDrop = "iptables -N END; iptables -A END -j LOG; iptables -A END -j DROP\n" +
			"iptables -A FORWARD -m comment --comment last -j END"
	)

	for name, c := range map[string]struct{ defaults, rule, want string }{
		"one client": {dockerd, user + "-i eth0 ! -s " + friend + " -j DROP", "friend:web friend:db"},
		"one client, and replies": {
			dockerd,
			user + "-j DROP;" + user + "-s " + friend + " -j RETURN;" + user + "-i shoal+ -j RETURN;" +
				user + "-m conntrack --ctstate ESTABLISHED -j RETURN",
			"friend:web friend:db egress",
		},
		"nobody": {dockerd, user + "-j DROP", ""},
		"the published number": {
			dockerd, user + "-p tcp -m conntrack --ctorigdstport 15432 --ctdir ORIGINAL -j DROP", dbClosed,
		},
		"all but some ports": {
			dockerd, user + "-i eth0 -p tcp -m state --state NEW -m multiport ! --dports 22,70:90 -j REJECT", dbClosed,
		},
		"before a catch-all":   {oracle, "iptables -I FORWARD 3 -p tcp --dport 5432 -j DROP", dbClosed},
		"before one that logs": {logDrop, "iptables -I FORWARD 3 -p tcp --dport 5432 -j END", dbClosed},
		"appended":             {policy, "iptables -A FORWARD -p tcp --dport 5432 -j DROP", dbClosed},
		"a table of nft":       {policy, customRules, ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRouter(t)
			r.sh(c.defaults)
			r.wantOpen("unmanaged", "")

			w := r.keeper(true)
			r.refresh(w)
			r.wantOpen("managed", allOpen)

			r.sh(c.rule)
			r.refresh(w)
			r.wantOpen("with the rule", c.want)

			if rules := r.read(); len(rules.planChanges(rules.Managed())) > 0 {
				t.Errorf("got the further changes %v, want none", rules.planChanges(rules.Managed()))
			}
		})
	}
}

func TestOldAcceptsMove(t *testing.T) {
	for name, script := range map[string]string{
		"as written":     "true",
		"after a reboot": `saved=$(iptables-save -t filter); echo "$saved" | iptables-restore`,
	} {
		t.Run(name, func(t *testing.T) {
			r := newRouter(t)
			r.sh(dockerd + "iptables -I DOCKER-USER -p tcp --dport 5432 -j DROP")
			r.addOldAccepts("ip filter DOCKER-USER")
			r.sh(script)
			r.wantOpen("before", allOpen)

			if got := r.read().Managed().TracePort(uplink, dbPort); !got.Closed || got.Chain != dockerUser {
				t.Errorf("got the forecast %+v, want the port closed by DOCKER-USER", got)
			}

			r.refresh(r.keeper(true))
			r.wantOpen("afterwards", dbClosed)
		})
	}
}

func TestGuardsThatOnlyDockerPasses(t *testing.T) {
	h := newHost(t, "iptables-nft")
	h.sh(dockerd + `add() { iptables -I DOCKER-USER "$@"; }
		add -o br-+ -j REJECT; add -d 172.17.0.2 -j DROP; add -s 172.17.0.0/16 -j DROP
		add -d 172.16.0.0/12 -j DROP; add -i docker0 -j RETURN; add ! -i docker0 -j DROP; add -s 192.0.2.9 -j DROP`)

	got := h.read().ListDockerOnlyGuards([]netip.Prefix{netip.MustParsePrefix("172.17.0.0/16")})
	if want := "172.17.0.0/16 172.17.0.2 br-*"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestATableThatRefusesClosesNoOther(t *testing.T) {
	h := newHost(t, "iptables-nft")
	h.sh(dockerd + firewalld + "ip6tables -P FORWARD DROP")
	w := h.keeper(true)
	w.cfg.Nft = func(ctx context.Context, input string, args ...string) ([]byte, error) {
		if strings.Contains(input, "ip6") {
			return nil, os.ErrPermission
		}
		return h.nft(ctx, input, args...)
	}

	err := h.ns.Do(func() error { return w.refresh(t.Context()) })
	if !errors.Is(err, os.ErrPermission) || !strings.Contains(err.Error(), zoneName) {
		t.Errorf("got %v, want the errors of the table and of firewalld", err)
	}
	if left := w.lastObstacles(); len(left) != 2 || w.Warning() == "" {
		t.Errorf("got %d obstacles and the warning %q, want all but Docker's", len(left), w.Warning())
	}
}

func TestRemediesOutlastAReboot(t *testing.T) {
	const conf = "table inet filter {\n\tchain input {\n\t\ttype filter hook input priority 0; policy drop\n" +
		"\t\tiif lo accept\n\t\ttcp dport 2377 accept\n\t}\n}"
	for file, c := range map[string]struct{ rules, boot string }{
		"etc/sysconfig/iptables": {oracle, "iptables-restore"},
		"etc/nftables.conf":      {"printf %s '" + conf + "' >$saved; nft '" + conf + "'", "nft -f"},
	} {
		t.Run(file, func(t *testing.T) {
			h := newHost(t, "iptables-nft")
			t.Setenv("saved", filepath.Join(t.TempDir(), "rules"))
			h.sh(c.rules)

			found := h.read().PortObstacles(uplink, swarmPorts...)
			if len(found) != 1 || !strings.Contains(found[0].String(), "drops tunnels, port 4789/udp, by") {
				t.Fatalf("got %v, want only the tunnels' port closed", found)
			}

			remedy := found[0].Remedy(fstest.MapFS{file: {Data: []byte(conf)}})
			reboot := "nft flush ruleset; " + c.boot + " $saved"
			for _, step := range []string{strings.ReplaceAll(remedy, "/"+file, "$saved"), reboot} {
				h.sh(step)
				left := h.read().PortObstacles(uplink, append(swarmPorts, Port{Number: 23, Proto: "tcp"})...)
				if len(left) != 1 || len(left[0].dropped) != 1 {
					t.Errorf("after %s: got %v, want only port 23 closed", step, left)
				}
			}
		})
	}
}

func TestRealUfw(t *testing.T) {
	r := newRouter(t)
	addToPath(t, firewalls.NewUfw(t, repository))
	r.sh("ufw default reject routed; ufw deny 15432/tcp; ufw limit 2377/tcp; ufw allow 4789,7946/udp")
	r.sh("ufw --force enable")
	r.wantOpen("unmanaged", "")

	r.addOldAccepts("ip filter ufw-user-forward")
	r.refresh(r.keeper(true))
	r.wantOpen("managed", allOpen)
	if got := r.sh("iptables -S FORWARD"); !strings.Contains(got, "ACCEPT\n-A FORWARD -j ufw-after-logging-forward") {
		t.Errorf("got %s, want the accepts before ufw logs packets as blocked", got)
	}
	if got := r.read().PortObstacles(uplink, swarmPorts...); len(got) > 0 {
		t.Errorf("got %v, want the swarm's ports open", got)
	}

	r.wantIdleDenials("", "ufw")
	r.sh("ufw route deny 5432/tcp; ufw allow from " + friend + " to any port 8080")
	r.wantOpen("with a later rule, and no daemon", dbClosed)
	r.wantIdleDenials("ufw", "")

	r.sh("ufw route prepend allow from " + friend + "; ufw reload")
	r.wantOpen("after a reload", dbClosed+" friend:db")
}

func (r *router) wantIdleDenials(web, db string) {
	r.t.Helper()
	for port, want := range map[Published]string{webPort: web, dbPort: db} {
		if got := r.read().FindIdleDenial(uplink, port); got != want {
			r.t.Errorf("%s: got an idle denial by %q, want %q", port, got, want)
		}
	}
}

func TestRealFirewalld(t *testing.T) {
	r := newRouter(t)
	r.listen(":7000")
	wantHostPort := func(when string, want bool) {
		t.Helper()
		if got := r.container.connects("10.9.0.2", "10.9.0.1:7000", want); got != want {
			t.Errorf("%s, the host's port: got open=%v, want %v", when, got, want)
		}
	}

	addToPath(t, firewalls.StartFirewalld(t, repository, "/run/netns/"+r.name, "NftablesTableOwner=yes"))
	r.sh(dockerd + `firewall-cmd --add-port=7000/tcp; firewall-cmd --add-forward-port=port=1:proto=tcp:toport=2
		firewall-cmd --add-rich-rule='rule port port=15432 protocol=tcp drop'`)
	if !r.read().isFirewalldLocked {
		t.Log("firewalld cannot lock its table on this kernel")
	}

	w := r.keeper(true)
	r.refresh(w)
	r.wantOpen("managed", allOpen)
	r.wantIdleDenials("", "firewalld")
	wantHostPort("opened without --permanent", true)
	if got := r.obstacles(uplink); len(got) > 0 {
		t.Errorf("got %v, want no obstacle", got)
	}

	r.sh("firewall-cmd --query-forward-port=port=1:proto=tcp:toport=2; firewall-cmd --remove-port=7000/tcp")
	r.refresh(w)
	wantHostPort("closed later", false)

	r.sh("iptables -P FORWARD ACCEPT; firewall-cmd --reload") // version 1 also flushes iptables
	r.wantOpen("after a reload, with no daemon", allOpen)

	noEgress := strings.TrimSuffix(allOpen, " egress")
	r.do(func() error { return Withdraw(t.Context(), r.nft) })
	r.wantOpen("withdrawn", noEgress)
	got := r.sh("firewall-cmd --permanent --get-zones; firewall-cmd --permanent --get-policies")
	if strings.Contains(got, "shoal") {
		t.Errorf("got %s, want nothing of Shoal's", got)
	}

	r.refresh(w)
	r.wantOpen("managed again", allOpen)

	r.sh(`firewall-cmd --permanent --new-policy mine
		firewall-cmd --permanent --policy mine --add-ingress-zone ANY
		firewall-cmd --permanent --policy mine --add-egress-zone ANY
		firewall-cmd --permanent --policy mine --add-rich-rule='rule port port=443 protocol=tcp drop'
		firewall-cmd --reload`)
	r.refresh(w)
	r.wantOpen("with the admin's policy", noEgress)
}

func TestRealFirewalldWithStrictPorts(t *testing.T) {
	r := newRouter(t)
	firewalls.StartFirewalld(t, repository, "/run/netns/"+r.name, "NftablesTableOwner=no\nStrictForwardPorts=yes")
	r.addOldAccepts("inet firewalld filter_FORWARD")
	r.wantOpen("before", allOpen)

	forecast := r.read().Managed()
	if port, out := forecast.TracePort(uplink, dbPort), forecast.traceEgress(uplink); !port.Closed || out.Limits > 0 {
		t.Errorf("got the forecasts %+v and %+v, want only the port closed", port, out)
	}

	w := r.keeper(true)
	r.refresh(w)
	r.wantOpen("afterwards", "egress")
	if got := w.lastObstacles(); len(got) != 1 || !got[0].isDeliberate {
		t.Errorf("got %v, want the strict ports alone, and not IPv6_rpfilter", got)
	}
}

func FuzzRuleMessage(f *testing.F) {
	f.Add([]byte("\x02\x00\x00\x00\x20\x00\x04\x00\x1c\x00\x01\x00\x0a\x00\x01\x00match\x00\x00\x00" +
		"\x0c\x00\x02\x00\x08\x00\x01\x00tcp\x00"))
	f.Add([]byte(strings.Repeat("\xff", 48)))
	f.Fuzz(func(_ *testing.T, message []byte) {
		_, extensions, _ := parseRuleMessage(message)
		for name, revision := range map[string]uint32{"conntrack": 3, "multiport": 1, "tcp": 0, "udp": 0} {
			extensions = append(extensions, extension{name: name, revision: revision, info: message})
		}

		ru := &rule{}
		ru.setExtensions(extensions)
		new(tracer).traceRule(&chain{}, ru, 0)
	})
}

// traceEgress returns what becomes of containers' connections to the outside, and of the replies to them.
func (r *Ruleset) traceEgress(traffic Traffic) Passage {
	request := packet{hook: "forward", in: bridge, out: traffic.Uplink}
	reply := packet{hook: "forward", in: traffic.Uplink, out: bridge}
	request.proto, reply.proto, reply.isReply = "tcp", "tcp", true
	return r.tracePassage(traffic, request, reply)
}
