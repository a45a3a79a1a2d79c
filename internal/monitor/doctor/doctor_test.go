package doctor

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"shoal.dev/shoal/internal/network/firewall"
)

const kernelRelease = "6.1.0-42"

// healthyHost returns a fake host that passes every check.
func healthyHost() *Host {
	var config strings.Builder
	for _, f := range kernelFeatures() {
		fmt.Fprintf(&config, "%s=y\n", f.option)
	}

	const routes = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\n" +
		"eth0\t00000000\t0100A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0\n"

	return &Host{
		Release: kernelRelease, Superuser: true,
		Root: fstest.MapFS{
			"etc/os-release":                            {Data: []byte("ID=debian\nVERSION_ID=\"12\"\n")},
			"dev/null":                                  {Mode: fs.ModeDevice | fs.ModeCharDevice},
			"proc/config.gz":                            {Data: zipped(config.String())},
			"sys/fs/cgroup/cgroup.controllers":          {Data: []byte("cpuset cpu io memory hugetlb pids\n")},
			"sys/fs/cgroup/cgroup.subtree_control":      {Data: []byte("cpuset cpu io memory pids\n")},
			"proc/sys/net/ipv4/ip_forward":              {Data: []byte("1\n")},
			"proc/net/route":                            {Data: []byte(routes)},
			"proc/sys/net/netfilter/nf_conntrack_count": {Data: []byte("100\n")},
			"proc/sys/net/netfilter/nf_conntrack_max":   {Data: []byte("262144\n")},
		},
		Run: func(_ context.Context, _, name string, args ...string) ([]byte, error) {
			switch name + " " + strings.Join(args, " ") {
			case "runc --version":
				return []byte("runc version 1.3.3+ds1\ncommit: 1.3.3\n"), nil
			case "nft --version":
				return []byte("nftables v1.0.6 (Lester Gooch #5)\n"), nil
			case "nft -j -t list ruleset":
				return []byte(`{"nftables": []}`), nil
			}

			return nil, exec.ErrNotFound
		},
		PortOwner: func(string, netip.Addr, uint16) (string, bool) { return "", false },
		Disk: func(string) (Disk, error) {
			return Disk{
				Used:       40,
				UsedInodes: 3,
				Free:       60e9,
				Size:       100e9,
			}, nil
		},
		ClockSynced: func() (bool, error) { return true, nil },
		MTU: func(name string) (int, error) {
			if name == "eth0" {
				return 1500, nil
			}

			return 0, errors.New("no such network interface")
		},
	}
}

func zipped(text string) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write([]byte(text)) // cannot fail
	_ = w.Close()
	return b.Bytes()
}

func (h *Host) putFile(name, text string) {
	h.Root.(fstest.MapFS)[name] = &fstest.MapFile{Data: []byte(text)}
}

// stubCommand overrides the output and error of one command.
func (h *Host) stubCommand(command, text string, err error) {
	run := h.Run
	h.Run = func(ctx context.Context, input, name string, args ...string) ([]byte, error) {
		if name+" "+strings.Join(args, " ") == command {
			return []byte(text), err
		}
		return run(ctx, input, name, args...)
	}
}

func TestAllIsWell(t *testing.T) {
	r := healthyHost().Examine(t.Context(), DefaultFacts())
	for _, f := range r.Findings {
		if f.Level != OK || f.Remedy != "" || f.Found == "" || strings.Contains(f.Found, "\n") {
			t.Errorf("%+v", f)
		}
	}

	var checks []string
	for _, f := range r.Findings {
		checks = append(checks, f.Check)
	}

	want := []string{
		"kernel", "cgroups", "runc", "restic", "nft", "port 2377/tcp", "port 4789/udp", "copies", "encryption",
		"firewall", "ip_forward", "conntrack", "MTU", "clock", "disk",
	}
	if !slices.Equal(checks, want) || r.Failed() {
		t.Errorf("ran checks %q, failed: %v", checks, r.Failed())
	}
}

func TestFindings(t *testing.T) {
	dropping := `{"nftables": [{"chain": {"family": "ip", "table": "filter", "name": "FORWARD", "hook": "forward", "policy": "drop"}}]}`
	noCopies := `{"nftables": [
		{"chain": {"family": "ip", "table": "filter", "name": "INPUT", "hook": "input", "policy": "accept"}},
		{"rule": {"family": "ip", "table": "filter", "chain": "INPUT", "expr": [
			{"match": {"op": "==", "left": {"payload": {"protocol": "tcp", "field": "dport"}}, "right": 7946}},
			{"drop": null}]}}]}`
	running := func(f *Facts) { f.Running = true }
	for name, c := range map[string]struct {
		host  func(h *Host)
		facts func(f *Facts)
		want  Finding // Found and Remedy are substrings
	}{
		"a kernel without VXLAN": {host: func(h *Host) {
			h.putFile("proc/config.gz", string(zipped("CONFIG_OVERLAY_FS=y\n# CONFIG_VXLAN is not set\n")))
		},
			want: Finding{"kernel", Warning, "CONFIG_VXLAN (overlay networks)", ""}},
		"a kernel without seccomp": {host: func(h *Host) {
			var b strings.Builder
			for _, f := range kernelFeatures() {
				if f.option != "CONFIG_SECCOMP_FILTER" {
					fmt.Fprintln(&b, f.option+"=y")
				}
			}

			h.putFile("proc/config.gz", string(zipped(b.String())))
		}, want: Finding{"kernel", Warning, "has no CONFIG_SECCOMP_FILTER", ""}},
		"a kernel whose modules are not here": {host: func(h *Host) {
			var b strings.Builder
			for _, f := range kernelFeatures() {
				fmt.Fprintln(&b, f.option+"=m")
			}

			h.putFile("proc/config.gz", string(zipped(b.String())))
			h.putFile("lib/modules/"+kernelRelease+"/modules.dep",
				"kernel/drivers/net/veth.ko.xz:\nkernel/net/bridge/bridge.ko: kernel/net/llc/llc.ko\n")
			h.putFile("sys/module/overlay/refcnt", "1")
		}, want: Finding{"kernel", Warning, "CONFIG_VXLAN (overlay networks), CONFIG_NF_TABLES",
			"depmod -a " + kernelRelease}},
		"a kernel that says nothing": {host: func(h *Host) { delete(h.Root.(fstest.MapFS), "proc/config.gz") },
			want: Finding{"kernel", Warning, "has an unknown configuration", "modprobe configs"}},
		"a configuration that is none": {
			host: func(h *Host) { h.putFile("proc/config.gz", "x") },
			want: Finding{"kernel", Warning, "has an unknown configuration", "modprobe configs"},
		},
		"a null device that was replaced": {
			host: func(h *Host) { h.putFile("dev/null", "Downloaded\n") },
			want: Finding{"/dev/null", Failure, "it is not a device", "mknod -m 666 /dev/null c 1 3"},
		},
		"cgroups without memory": {host: func(h *Host) {
			h.putFile("sys/fs/cgroup/cgroup.controllers", "cpuset cpu io pids")
		},
			want: Finding{"cgroups", Warning, "without memory: tasks and builds run", ""}},
		"cgroups without pids": {
			host: func(h *Host) { h.putFile("sys/fs/cgroup/cgroup.controllers", "cpuset cpu io") },
			want: Finding{"cgroups", Failure, "without memory, pids", ""},
		},
		"cgroups that are not delegated": {host: func(h *Host) {
			h.putFile("sys/fs/cgroup/cgroup.subtree_control", "memory pids")
		},
			want: Finding{"cgroups", Warning, "cpu, cpuset, io is not delegated",
				"echo '+cpu +cpuset +io' > /sys/fs/cgroup/cgroup.subtree_control"}},
		"cgroups that systemd delegates on demand": {host: func(h *Host) {
			h.putFile("sys/fs/cgroup/cgroup.subtree_control", "memory pids")
			h.putFile("run/systemd/system/x", "")
		}, want: Finding{"cgroups", OK, "managed by systemd", ""}},
		"version 1": {host: func(h *Host) {
			delete(h.Root.(fstest.MapFS), "sys/fs/cgroup/cgroup.controllers")
			h.putFile("proc/cgroups",
				"#subsys_name\thierarchy\tnum_cgroups\tenabled\ncpuset\t1\t1\t1\ncpu\t2\t1\t1\nblkio\t3\t1\t1\nmemory\t4\t1\t1\npids\t5\t1\t1\n")
			for _, c := range []string{"cpuset", "cpu", "blkio", "memory", "pids"} {
				h.putFile("sys/fs/cgroup/"+c+"/tasks", "")
			}
		}, want: Finding{"cgroups", OK, "version 1, with cpuset cpu io memory pids", ""}},
		"version 1 without memory": {host: func(h *Host) {
			delete(h.Root.(fstest.MapFS), "sys/fs/cgroup/cgroup.controllers")
			h.putFile("proc/cgroups", "cpuset\t1\t1\t1\ncpu\t2\t1\t1\nblkio\t3\t1\t1\nmemory\t0\t1\t0\npids\t5\t1\t1\n")
		}, want: Finding{"cgroups", Warning, "version 1, without memory", ""}},
		"version 1 that is not mounted": {host: func(h *Host) {
			delete(h.Root.(fstest.MapFS), "sys/fs/cgroup/cgroup.controllers")
			h.putFile("proc/cgroups", "cpuset\t1\t1\t1\ncpu\t2\t1\t1\nblkio\t3\t1\t1\nmemory\t4\t1\t1\npids\t5\t1\t1\n")
		}, want: Finding{"cgroups", Failure, "cpu is not mounted", "mount -t cgroup -o cpu cpu /sys/fs/cgroup/cpu"}},
		"no cgroups": {
			host: func(h *Host) { delete(h.Root.(fstest.MapFS), "sys/fs/cgroup/cgroup.controllers") },
			want: Finding{"cgroups", Failure, "has none", "mount -t cgroup2"},
		},
		"no runc": {
			host: func(h *Host) { h.stubCommand("runc --version", "", exec.ErrNotFound) },
			want: Finding{"runc", Failure, "runc is not installed", "apt-get install runc"},
		},
		"an old runc": {
			host: func(h *Host) { h.stubCommand("runc --version", "runc version 1.0.0~rc93", nil) },
			want: Finding{"runc", Warning, "unless the distribution has patched it", "apt-get install runc"},
		},
		"a runc without a version": {
			host: func(h *Host) { h.stubCommand("runc --version", "hello", nil) },
			want: Finding{"runc", Warning, "does not report its version", "apt-get install runc"},
		},
		"an nft that fails": {
			host: func(h *Host) { h.stubCommand("nft --version", "", errors.New("exit status 1")) },
			want: Finding{"nft", Warning, "does not work: exit status 1", "apt-get install nftables"},
		},
		"a firewall to manage without nft": {
			host: func(h *Host) {
				h.stubCommand("nft -j -t list ruleset", "", &firewall.NoNftError{DropsForwarded: true})
			},
			facts: func(f *Facts) { f.WillManageFirewall = true },
			want:  Finding{"firewall", Warning, "published ports do not answer", "apt-get install nftables"},
		},
		"another one's port": {host: func(h *Host) {
			h.PortOwner = func(string, netip.Addr, uint16) (string, bool) { return "process dockerd (7)", true }
		},
			want: Finding{"port 2377/tcp", Failure, "held by process dockerd (7)", "ss -ltnp 'sport = :2377'"}},
		"another one's tunnels": {host: func(h *Host) {
			h.PortOwner = func(string, netip.Addr, uint16) (string, bool) { return "process flannel (7)", true }
		},
			want: Finding{"port 4789/udp", Failure, "held by process flannel (7)", "ss -lunp 'sport = :4789'"}},
		"a port of nobody who is seen": {host: func(h *Host) {
			h.PortOwner = func(string, netip.Addr, uint16) (string, bool) { return "", true }
		},
			want: Finding{"port 2377/tcp", Failure, "held by a process that cannot be seen from here", "ss -ltnp"}},
		"our port": {host: func(h *Host) {
			h.PortOwner = func(string, netip.Addr, uint16) (string, bool) { return "process shoald (7)", true }
		}, want: Finding{"port 2377/tcp", OK, "held by shoald", ""}},
		"our tunnels": {
			host: func(h *Host) { h.PortOwner = func(string, netip.Addr, uint16) (string, bool) { return "", true } },
			want: Finding{"port 4789/udp", OK, "held by the kernel", ""},
		},
		"another one's port of encrypted networks": {host: func(h *Host) {
			h.PortOwner = func(string, netip.Addr, uint16) (string, bool) { return "process serf (7)", true }
		},
			want: Finding{"encryption", Warning,
				"7946/udp is held by process serf (7): tasks on encrypted networks go to other nodes",
				"ss -lunp 'sport = :7946'"}},
		"another one's port of copies": {host: func(h *Host) {
			h.PortOwner = func(string, netip.Addr, uint16) (string, bool) { return "process serf (7)", true }
		}, want: Finding{"copies", Warning, "7946/tcp is held by process serf (7)", "ss -ltnp 'sport = :7946'"}},
		"no encryption": {
			facts: func(f *Facts) { f.EncryptionProblem = "no /dev/net/tun" },
			want:  Finding{"encryption", Warning, "go to other nodes: no /dev/net/tun", "modprobe wireguard"},
		},
		"encryption in user space": {host: func(h *Host) {
			h.PortOwner = func(string, netip.Addr, uint16) (string, bool) { return "process shoal-wireguard (7)", true }
		}, want: Finding{"encryption", OK, "by WireGuard in user space", ""}},
		"encryption in the kernel": {host: func(h *Host) {
			h.putFile("lib/modules/"+kernelRelease+"/modules.dep", "kernel/drivers/net/wireguard/wireguard.ko.xz:\n")
		},
			want: Finding{"encryption", OK, "by the kernel's WireGuard", ""}},
		"a worker": {
			facts: func(f *Facts) { f.Member = true },
			want:  Finding{"port 2377/tcp", OK, "worker, which needs none", ""},
		},
		"a filter in the way": {host: func(h *Host) { h.stubCommand("nft -j -t list ruleset", dropping, nil) },
			want: Finding{"firewall", Failure, "chain FORWARD of table ip filter drops traffic from containers",
				`"firewall": "manage"`}},
		"a closed port for volumes": {
			host: func(h *Host) { h.stubCommand("nft -j -t list ruleset", noCopies, nil) },
			want: Finding{"firewall", Warning, "volumes, port 7946/tcp", "iptables -I INPUT 1 -p tcp --dport 7946"},
		},
		"a filter that cannot be read": {
			host: func(h *Host) { h.stubCommand("nft -j -t list ruleset", "", errors.New("boom")) },
			want: Finding{"firewall", Warning, "boom", "nft list ruleset"},
		},
		"iptables-legacy": {
			host: func(h *Host) { h.putFile("proc/net/ip_tables_names", "filter\n") },
			want: Finding{"firewall", Warning, "iptables-legacy", "iptables-legacy -S FORWARD"},
		},
		"not root": {
			host: func(h *Host) { h.Superuser = false },
			want: Finding{"firewall", Warning, "only root", "sudo shoal doctor"},
		},
		"a managed filter": {
			facts: func(f *Facts) { f.FirewallManaged = true },
			want:  Finding{"firewall", OK, `"firewall" is "manage"`, ""},
		},
		"no forwarding yet": {
			host: func(h *Host) { h.putFile("proc/sys/net/ipv4/ip_forward", "0\n") },
			want: Finding{"ip_forward", OK, "shoald turns it on", ""},
		},
		"no forwarding": {
			host:  func(h *Host) { h.putFile("proc/sys/net/ipv4/ip_forward", "0\n") },
			facts: running,
			want:  Finding{"ip_forward", Failure, "net.ipv4.ip_forward is 0", "sysctl -w net.ipv4.ip_forward=1"},
		},
		"many connections": {
			host: func(h *Host) { h.putFile("proc/sys/net/netfilter/nf_conntrack_count", "200000") },
			want: Finding{"conntrack", Warning, "200000 of 262144 connections, 76 %",
				"sysctl -w net.netfilter.nf_conntrack_max=524288"},
		},
		"too many connections": {
			host: func(h *Host) { h.putFile("proc/sys/net/netfilter/nf_conntrack_count", "262000") },
			want: Finding{"conntrack", Failure, "new ones are dropped",
				"sysctl -w net.netfilter.nf_conntrack_max=524288"},
		},
		"no limit": {
			host: func(h *Host) { delete(h.Root.(fstest.MapFS), "proc/sys/net/netfilter/nf_conntrack_max") },
			want: Finding{"conntrack", OK, "no limit", ""},
		},
		"a narrow link": {
			host: func(h *Host) { h.MTU = func(string) (int, error) { return 1200, nil } },
			want: Finding{"MTU", Warning, "has 1200", "ip link set eth0 mtu 1280"},
		},
		"a VPN": {
			host: func(h *Host) { h.MTU = func(string) (int, error) { return 1280, nil } },
			want: Finding{"MTU", OK, "cannot have IPv6", ""},
		},
		"too wide a tunnel": {
			host: func(h *Host) {
				h.MTU = func(string) (int, error) { return 1500, nil }
				h.InterfaceWithAddr = func(netip.Addr) string { return "eth0" }
			},
			facts: func(f *Facts) { f.TunnelAddr = netip.MustParseAddr("10.0.0.1") },
			want:  Finding{"MTU", Failure, "shoal-vx has 1500", "ip link set shoal-vx mtu 1450"},
		},
		"the tunnel of a stopped daemon": {
			host: func(h *Host) { h.MTU = func(string) (int, error) { return 1500, nil } },
			want: Finding{"MTU", OK, "leaves 1450 for overlay networks", ""},
		},
		"tunnels over IPv6": {
			host:  func(h *Host) { h.InterfaceWithAddr = func(netip.Addr) string { return "eth0" } },
			facts: func(f *Facts) { f.TunnelAddr = netip.MustParseAddr("2001:db8::1") },
			want:  Finding{"MTU", OK, "leaves 1430 for overlay networks, and 1370 for encrypted ones", ""},
		},
		"a way out over IPv6 only": {host: func(h *Host) {
			delete(h.Root.(fstest.MapFS), "proc/net/route")
			h.putFile("proc/net/ipv6_route", strings.Repeat("0", 32)+" 00 "+strings.Repeat("0", 32)+
				" 00 fe800000000000000000000000000001 00000400 00000001 00000000 00000003     eth0\n")
		}, want: Finding{"MTU", OK, "leaves 1430 for overlay networks", ""}},
		"no way out": {
			host: func(h *Host) { delete(h.Root.(fstest.MapFS), "proc/net/route") },
			want: Finding{"MTU", OK, "no default route", ""},
		},
		"an unsynchronized clock": {
			host: func(h *Host) { h.ClockSynced = func() (bool, error) { return false, nil } },
			want: Finding{"clock", Warning, "not synchronized", "timedatectl set-ntp true"},
		},
		"a clock that is off": {facts: func(f *Facts) {
			f.Clocks = []Clock{{"manager a", time.Second}, {"manager b", -time.Minute}}
		},
			want: Finding{"clock", Failure, "1m0s off that of manager b", "timedatectl set-ntp true"}},
		"a clock that is right": {
			facts: func(f *Facts) { f.Clocks = []Clock{{"manager a", 3 * time.Millisecond}} },
			want:  Finding{"clock", OK, "3ms off that of manager a", ""},
		},
		"a disk to clean": {
			host: func(h *Host) { h.Disk = diskWithUsage(81, 1) },
			want: Finding{"disk", Warning, "above 80 % images", "shoal system df"},
		},
		"a disk that fills up": {
			host: func(h *Host) { h.Disk = diskWithUsage(86, 1) },
			want: Finding{"disk", Warning, "above 90 % the node takes no new tasks", "shoal system df"},
		},
		"a full disk": {
			host: func(h *Host) { h.Disk = diskWithUsage(91, 1) },
			want: Finding{"disk", Failure, "takes no new tasks, until it is at 85 %", "shoal system df"},
		},
		"no inodes": {
			host: func(h *Host) { h.Disk = diskWithUsage(20, 99) },
			want: Finding{"disk", Failure, "99 % of its inodes", "shoal system df"},
		},
		"limits that are off": {
			host:  func(h *Host) { h.Disk = diskWithUsage(99, 1) },
			facts: func(f *Facts) { f.CleanupPercent, f.FullPercent = 0, 0 },
			want:  Finding{"disk", OK, "99 % used", ""},
		},
		"no folder": {host: func(h *Host) {
			h.Disk = func(dir string) (Disk, error) {
				if dir == "/" {
					return diskWithUsage(3, 3)(dir)
				}

				return Disk{}, errors.New("no such file or directory")
			}
		}, want: Finding{"disk", OK, "/, where /var/lib/shoal will be,", ""}},
		"no folder of a daemon": {
			host: func(h *Host) {
				h.Disk = func(string) (Disk, error) { return Disk{}, errors.New("input/output error") }
			},
			facts: running,
			want:  Finding{"disk", Failure, "input/output error", "mkdir -p /var/lib/shoal"},
		},
		"a peer that refuses": {host: func(h *Host) {
			h.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }
		}, facts: withPeer("node2"),
			want: Finding{"peer node2", Failure, "2377/tcp: refused", "ssh node2 shoal doctor"}},
		"a peer that is silent": {host: func(h *Host) {
			h.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, context.DeadlineExceeded }
		}, facts: withPeer("node2:2399"),
			want: Finding{"peer node2", Failure, "2399/tcp: no answer", "ping -c 3 node2"}},
	} {
		t.Run(name, func(t *testing.T) {
			h, f := healthyHost(), DefaultFacts()
			if c.host != nil {
				c.host(h)
			}

			if c.facts != nil {
				c.facts(&f)
			}

			r := h.Examine(t.Context(), f)
			at := slices.IndexFunc(r.Findings, func(f Finding) bool { return f.Check == c.want.Check })
			if at < 0 {
				t.Fatalf("nothing of %s: %+v", c.want.Check, r.Findings)
			}

			got := r.Findings[at]
			if got.Level != c.want.Level || !strings.Contains(got.Found, c.want.Found) ||
				!strings.Contains(got.Remedy, c.want.Remedy) || (got.Remedy == "") != (c.want.Remedy == "") {
				t.Errorf("got  %+v\nwant %+v", got, c.want)
			}

			if got.Level == Failure && !r.Failed() {
				t.Error("the report has not failed")
			}
		})
	}
}

func diskWithUsage(percent, inodes int) func(string) (Disk, error) {
	return func(string) (Disk, error) {
		return Disk{
			Used:       percent,
			UsedInodes: inodes,
			Size:       100e9,
			Free:       uint64(100-percent) * 1e9,
		}, nil
	}
}

func withPeer(addr string) func(*Facts) { return func(f *Facts) { f.Peers = []string{addr} } }

func TestPeersWithRealSockets(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	udp, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	h, f := ThisHost(), DefaultFacts()
	f.Peers = []string{l.Addr().String()}
	f.TunnelPort = netip.MustParseAddrPort(udp.LocalAddr().String()).Port()
	got := h.checkPeers(t.Context(), &f)
	if len(got) != 1 || got[0].Level != OK || !strings.Contains(got[0].Found, "/udp: not refused") {
		t.Errorf("reachable peer: %+v", got)
	}

	if err := udp.Close(); err != nil {
		t.Fatal(err)
	}

	if got := h.checkPeers(t.Context(), &f); got[0].Level != Warning || !strings.Contains(got[0].Found, "/udp: refused") {
		t.Errorf("a peer without tunnels: %+v", got)
	}
}

// The real Host finds a port that this test holds.
func TestThisHost(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	f := DefaultFacts()
	f.DataRoot, f.Port = t.TempDir(), netip.MustParseAddrPort(l.Addr().String()).Port()
	for _, found := range ThisHost().Examine(t.Context(), f).Findings {
		t.Logf("%+v", found)
		if strings.HasPrefix(found.Check, "port") && strings.HasSuffix(found.Check, "/tcp") &&
			!strings.Contains(found.Found, "held by process doctor.test") {
			t.Errorf("%+v", found)
		}
	}
}
