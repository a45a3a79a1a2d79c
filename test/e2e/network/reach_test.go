package network_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestReach tries every cell of the table "Who reaches what" in SECURITY.md.
func TestReach(t *testing.T) {
	rl := newReachLab(e2e.NewLab(t, 2))
	rl.deploy("listed")
	rl.deployPreviews()
	rl.wantTable("at first")
}

// TestReachThroughRelay tries the table between two nodes behind NAT.
func TestReachThroughRelay(t *testing.T) {
	rl := newReachLab(e2e.NewLab(t, relayNode))
	rl.deploy("listed")
	rl.deployPreviews()
	rl.wantTable("through a relay")
}

// TestReachLasts tries the table after each event that rewrites a node's rules.
func TestReachLasts(t *testing.T) {
	rl := newReachLab(e2e.NewLab(t, 2))
	rl.deploy("listed")
	rl.deployPreviews()

	for _, n := range reachNodes {
		rl.RestartWith(n, "firewall", "manage")
	}
	rl.wantTable("after the daemons' restart")

	for _, n := range reachNodes {
		rl.RunOn(n, "nft flush ruleset")
	}
	rl.wantTable("after a flush of the rules")

	for _, n := range reachNodes {
		ufw := rl.EnableUfw(n)
		ufw(fmt.Sprint("allow ", probePort))
		ufw("reload")
	}
	rl.wantTable("after a reload of ufw")
}

// TestReachAfterUpgrade tries the table on containers that the release before has started.
func TestReachAfterUpgrade(t *testing.T) {
	m := e2e.NewPreviousLab(t, lab.Options{Nodes: 2})
	rl := newReachLab(m.TestLab)
	rl.deploy("listed")

	before := slices.Concat(rl.listContainers(1), rl.listContainers(2))
	m.Upgrade(1)
	rl.Check(rl.ReplaceDaemon(2, filepath.Join(m.Current, "shoald")))
	rl.deployPreviews()
	rl.wantTable("after the upgrade")

	after := slices.Concat(rl.listContainers(1), rl.listContainers(2))
	for _, c := range before {
		if !slices.Contains(after, c) && !c.isOneOff {
			t.Errorf("the upgrade has restarted %s", c.name)
		}
	}
}

// The nodes differ in what changes a packet's way: node1 has IPv6 on its default bridge, and br_netfilter.
var reachNodes = []int{1, 2}

// outsideAddrs are those of the lab's client, which is the nodes' router and plays all that lies beyond them.
var outsideAddrs = map[string]string{
	"203.0.113.9": rowInternet, "2001:db8::9": rowInternet,
	"192.168.77.1": rowPrivate, "fd77::1": rowPrivate, "169.254.77.1": rowPrivate,
}

// reachLab is a swarm with a container of each kind on each node.
type reachLab struct {
	*e2e.TestLab
	manager int
}

// relayNode, in a lab that has this host, relays between the others.
const relayNode = 3

func newReachLab(tl *e2e.TestLab) reachLab {
	rl := reachLab{tl, 1}
	for addr := range outsideAddrs {
		rl.RunOn(0, "ip addr add "+addr+" dev lo")
	}

	route := "ip -n %[1]s route add default via %[2]s && ip -n %[1]s route add default via %[3]s"
	rl.RunOn(0, fmt.Sprintf(route, lab.RegistryNamespace, rl.Host(1).Addr, rl.Host(1).Addr6))
	for _, n := range reachNodes {
		rl.RunOn(0, fmt.Sprintf(route, rl.Host(n).Namespace, lab.ClientAddr, "2001:2::250"))
		rl.RunOn(n, fmt.Sprintf("for f in /proc/sys/net/bridge/*-call-ip*; do [ ! -e $f ] || echo %d >$f; done", n%2))
	}

	rl.RestartWith(1, "ipv6", true)
	if hosts, _ := rl.Hosts(); len(hosts) == relayNode {
		rl.manager = relayNode
		rl.joinThroughNAT()
	} else {
		rl.CreateSwarm(2, 1)
	}

	rl.CLI(rl.manager, "network", "create", "--driver", "overlay", "--attachable", "--ipv6", "front")
	rl.CLI(rl.manager, "service", "create", "--detach", "--mode", "global", "--name", "lone", "busybox", "sleep",
		"9999")
	rl.deploy("shop")
	rl.deploy("blog")
	rl.WaitRunning(rl.manager, "lone", 2, time.Minute)

	for _, n := range reachNodes {
		for name, network := range map[string]string{"plain1": "bridge", "plain2": "bridge", "attached": "front"} {
			rl.CLI(n, "run", "--detach", "--name", name, "--network", network, "busybox", "sleep", "9999")
		}
	}

	return rl
}

// joinThroughNAT makes the relay the manager. It sees the nodes under other addresses, and they drop each other's
// WireGuard packets.
func (rl reachLab) joinThroughNAT() {
	relay := rl.Host(relayNode).Addr
	rl.CLI(relayNode, "swarm", "init", "--advertise-addr", relay, "--encrypt", "--availability", "drain")
	token := rl.CLI(relayNode, "swarm", "join-token", "-q", "worker")

	for _, n := range reachNodes {
		outer := fmt.Sprint("198.18.0.10", n)
		rl.RunOn(relayNode, "ip route add "+outer+" via "+rl.Host(n).Addr)
		rl.RunOn(n, fmt.Sprintf(`nft 'table ip router {
			chain out { type nat hook postrouting priority 0; ip daddr %[1]s snat to %[2]s; }
			chain in { type filter hook input priority 0; ip saddr != %[1]s udp dport 7946 drop; }
		}'`, relay, outer))
		rl.CLI(n, "swarm", "join", "--token", token, relay)
	}

	waitWay(rl.TestLab, relayNode, 1, 2, "through node3")
}

func (rl reachLab) deploy(stack string) {
	rl.CLI(rl.manager, "stack", "deploy", "--detach", "-c", "test/e2e/network/testdata/reach/"+stack+".yaml", stack)
	for service := range strings.FieldsSeq(rl.CLI(rl.manager, "stack", "services", "--format", "{{.Name}}", stack)) {
		rl.WaitRunning(rl.manager, service, len(reachNodes), time.Minute)
	}
}

// deployPreviews makes a preview without data, and one with it.
func (rl reachLab) deployPreviews() {
	file := filepath.Join(rl.T.TempDir(), "script and login")
	rl.Check(os.WriteFile(file, []byte("x=:y"), 0o600))

	deploy := []string{"deploy", "-p", "site", "-f", "test/e2e/network/testdata/reach/site.yaml"}
	rl.CLI(rl.manager, append(deploy, "db")...)
	rl.CLI(rl.manager, "stack", "previews", "site", "--domain", "preview.example.test",
		"--scrub", "db="+file, "--login", file)
	rl.CLI(rl.manager, append(deploy, "--preview", "a")...)
	rl.CLI(rl.manager, append(deploy, "--preview", "b", "--with-data")...)
}

func (rl reachLab) waitNetworks() {
	rl.WaitFor(time.Minute, "the nodes have their networks", func(ctx context.Context) error {
		_, err := rl.Shoal(ctx, rl.manager, "network", "check")
		return err
	})
}

// wantTable fails the test unless each cell was tried, and every packet did what its cell says.
func (rl reachLab) wantTable(when string) {
	wrong, untried := rl.tryTable()
	for _, p := range wrong[:min(len(wrong), 40)] {
		rl.T.Errorf("%s: %s", when, p)
	}
	if len(wrong)+len(untried) > 0 {
		rl.T.Fatalf("%s: %d probes went wrong; cells without a probe: %q", when, len(wrong), untried)
	}
}

// reachCell names a cell of the table.
type reachCell struct{ row, column string }

// readTable returns the cells of SECURITY.md that say yes or no.
func (rl reachLab) readTable() map[reachCell]bool {
	page, err := os.ReadFile(filepath.Join(rl.Root, "SECURITY.md"))
	rl.Check(err)

	_, text, _ := strings.Cut(string(page), "\n| Target ")
	text, _, _ = strings.Cut(text, "\n\n")
	lines := strings.Split(text, "\n")
	split := func(line string) []string { return strings.Split(strings.Trim(line, "| "), " | ") }

	table := map[reachCell]bool{}
	for _, line := range lines[2:] {
		cells := split(line)
		for i, column := range split(lines[0]) {
			if answer := cells[i+1]; answer != "-" {
				table[reachCell{cells[0], column}] = answer == "yes"
			}
		}
	}
	return table
}

// tryTable sends all probes, and returns those that went against the table.
func (rl reachLab) tryTable() (wrong []*probe, untried []reachCell) {
	rl.waitNetworks()
	ctx, cancel := context.WithCancel(rl.T.Context())
	var group sync.WaitGroup
	defer group.Wait()
	defer cancel()

	parties := rl.gatherParties(ctx, &group)
	vni, err := strconv.Atoi(rl.CLI(rl.manager, "network", "inspect", "front", "--format",
		`{{index .Options "com.docker.network.driver.overlay.vxlanid_list"}}`))
	rl.Check(err)

	table, probes := rl.readTable(), planProbes(parties, uint32(vni))
	left := maps.Clone(table)
	for _, p := range probes {
		cell := reachCell{p.row, p.from.column}
		isOpen, isKnown := table[cell]
		if !isKnown && p.row != rowTwin {
			rl.T.Fatalf("the table has no answer for %s", p)
		}

		p.isOpen = isOpen || p.row == rowTwin
		if rl.manager == relayNode && p.header != nil { // not even a host gets plain text into an encrypted tunnel
			p.isOpen = false
		}
		delete(left, cell)
	}

	for _, p := range parties {
		rl.Check(p.listen(ctx, &group, probes))
	}
	for range 2 { // what is wrongly open has the whole second round to arrive
		rl.Check(sendProbes(ctx, probes))
	}

	wrong = slices.DeleteFunc(slices.Clone(probes), (*probe).isRight)
	rl.T.Logf("%d probes between %d parties, %d against the table", len(probes), len(parties), len(wrong))
	return wrong, slices.Collect(maps.Keys(left))
}

// runningContainer is a container as [reachLab.listContainers] finds it.
type runningContainer struct {
	name, pid string
	isOneOff  bool
}

func (rl reachLab) listContainers(n int) (list []runningContainer) {
	for id := range strings.FieldsSeq(rl.CLI(n, "ps", "--quiet")) {
		var c container.InspectResponse
		status, body := rl.CallAPI(n, http.MethodGet, "/containers/"+id+"/json", "")
		if status == http.StatusNotFound { // a one-off container has just ended
			continue
		}

		rl.Check(json.Unmarshal([]byte(body), &c))
		name, _, _ := strings.Cut(c.Name[1:], ".")
		list = append(list, runningContainer{name, fmt.Sprint(c.State.Pid), !slices.Contains(c.Args, "9999")})
	}
	return list
}

// gatherParties returns all hosts and containers. Build steps, one-off and debug containers run until ctx ends.
func (rl reachLab) gatherParties(ctx context.Context, group *sync.WaitGroup) (parties []*party) {
	add := func(name, column string, node int, namespace string) {
		p := &party{name: name, column: column, node: node, namespace: namespace}
		rl.Check(p.readAddrs())
		parties = append(parties, p)
	}
	netOf := func(pid string) string { return "/proc/" + pid + "/ns/net" }

	add("client", columnStranger, 0, "/run/netns/"+lab.ClientNamespace)
	add("stranger", columnStranger, 0, "/run/netns/"+lab.RegistryNamespace)
	columns := map[string]string{
		"listed_public": columnPublic, "listed_none": columnNone,
		"plain1": columnPlain, "plain2": columnPlain, "attached": columnPlain,
		"site--a_db": columnPreview, "site--a_web": columnPreview, "site--b_db": columnData, "site--b_web": columnData,
	}
	for _, n := range reachNodes {
		add("host", "", n, "/run/netns/"+rl.Host(n).Namespace)
		for _, c := range rl.listContainers(n) {
			if !c.isOneOff {
				add(c.name, cmp.Or(columns[c.name], columnTask), n, netOf(c.pid))
			}
		}

		add("build step", columnBuild, n, netOf(rl.startSleeper(ctx, group, n, func(sleep string) []string {
			dir := rl.T.TempDir()
			rl.Check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM busybox\nRUN "+sleep), 0o644))
			return []string{"build", dir}
		})))
	}

	service := "shop_web"
	if slices.ContainsFunc(parties, func(p *party) bool { return p.column == columnNone }) {
		service = "listed_none"
	}

	pid := rl.startSleeper(ctx, group, rl.manager, func(sleep string) []string {
		return strings.Fields("service run " + service + " " + sleep)
	})
	isOneOff := func(c runningContainer) bool { return isSameNamespace(netOf(c.pid), netOf(pid)) }
	for _, n := range reachNodes {
		if slices.ContainsFunc(rl.listContainers(n), isOneOff) {
			add("one-off", cmp.Or(columns[service], columnTask), n, netOf(pid))
		}
	}
	if parties[len(parties)-1].name != "one-off" {
		rl.T.Fatalf("no node has the one-off container, process %s", pid)
	}

	// A debug container needs no probes of its own, if it has its task's namespace.
	task := rl.WaitRunning(rl.manager, "shop_db", 2, time.Minute)[0].ID
	pid = rl.startSleeper(ctx, group, rl.manager, func(sleep string) []string {
		return strings.Fields("debug " + task + " " + sleep)
	})
	isDebugged := func(p *party) bool { return p.name == "shop_db" && isSameNamespace(p.namespace, netOf(pid)) }
	if !slices.ContainsFunc(parties, isDebugged) {
		rl.T.Error("the debug container is not in the network namespace of its task")
	}

	return parties
}

func isSameNamespace(a, b string) bool {
	first, errA := os.Stat(a)
	second, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(first, second)
}

// startSleeper runs a client until ctx ends, and returns the ID of the process that sleeps for it.
func (rl reachLab) startSleeper(
	ctx context.Context,
	group *sync.WaitGroup,
	n int,
	argsFor func(sleep string) []string,
) (pid string) {
	seconds := fmt.Sprint(time.Now().UnixMilli()%1e8 + 1e8) // tells it from all others
	args, ended := argsFor("sleep "+seconds), make(chan error, 1)
	group.Go(func() {
		_, err := rl.Shoal(ctx, n, args...)
		ended <- err
	})

	rl.WaitFor(time.Minute, fmt.Sprint(args, " runs"), func(context.Context) error {
		if len(ended) > 0 {
			return lab.GiveUp(fmt.Errorf("it has ended: %v", <-ended))
		}

		files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
		for _, file := range files {
			if line, _ := os.ReadFile(file); string(line) == "sleep\x00"+seconds+"\x00" {
				pid = filepath.Base(filepath.Dir(file))
				return nil
			}
		}
		return errors.New("no such process")
	})
	return pid
}
