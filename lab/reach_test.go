package lab_test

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
)

// TestReach tries every cell of the table "Who reaches what" in SECURITY.md.
func TestReach(t *testing.T) {
	rl := newReachLab(newTestLab(t, 2))
	rl.deploy("listed")
	rl.deployPreviews()
	rl.wantTable("at first")
}

// TestReachThroughRelay tries the table between two nodes behind NAT.
func TestReachThroughRelay(t *testing.T) {
	rl := newReachLab(newTestLab(t, relayNode))
	rl.deploy("listed")
	rl.deployPreviews()
	rl.wantTable("through a relay")
}

// TestReachLasts tries the table after each event that rewrites a node's rules.
func TestReachLasts(t *testing.T) {
	rl := newReachLab(newTestLab(t, 2))
	rl.deploy("listed")
	rl.deployPreviews()

	for _, n := range reachNodes {
		rl.restartWith(n, "firewall", "manage")
	}
	rl.wantTable("after the daemons' restart")

	for _, n := range reachNodes {
		rl.runOn(n, "nft flush ruleset")
	}
	rl.wantTable("after a flush of the rules")

	for _, n := range reachNodes {
		ufw := rl.enableUfw(n)
		ufw(fmt.Sprint("allow ", probePort))
		ufw("reload")
	}
	rl.wantTable("after a reload of ufw")
}

// TestReachAfterUpgrade tries the table on containers that the release before has started.
func TestReachAfterUpgrade(t *testing.T) {
	m := newPreviousLab(t, lab.Options{Nodes: 2})
	rl := newReachLab(m.testLab)
	rl.deploy("listed")

	before := slices.Concat(rl.listContainers(1), rl.listContainers(2))
	m.upgrade(1)
	rl.check(rl.replaceDaemon(2, filepath.Join(m.current, "shoald")))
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
	*testLab
	manager int
}

// relayNode, in a lab that has this host, relays between the others.
const relayNode = 3

func newReachLab(tl *testLab) reachLab {
	rl := reachLab{tl, 1}
	for addr := range outsideAddrs {
		rl.runOn(0, "ip addr add "+addr+" dev lo")
	}

	route := "ip -n %[1]s route add default via %[2]s && ip -n %[1]s route add default via %[3]s"
	rl.runOn(0, fmt.Sprintf(route, lab.RegistryNamespace, rl.Host(1).Addr, rl.Host(1).Addr6))
	for _, n := range reachNodes {
		rl.runOn(0, fmt.Sprintf(route, rl.Host(n).Namespace, lab.ClientAddr, "2001:2::250"))
		rl.runOn(n, fmt.Sprintf("for f in /proc/sys/net/bridge/*-call-ip*; do [ ! -e $f ] || echo %d >$f; done", n%2))
	}

	rl.restartWith(1, "ipv6", true)
	if hosts, _ := rl.Hosts(); len(hosts) == relayNode {
		rl.manager = relayNode
		rl.joinThroughNAT()
	} else {
		rl.createSwarm(2, 1)
	}

	rl.shoal(rl.manager, "network", "create", "--driver", "overlay", "--attachable", "--ipv6", "front")
	rl.shoal(rl.manager, "service", "create", "--detach", "--mode", "global", "--name", "lone", "busybox", "sleep", "9999")
	rl.deploy("shop")
	rl.deploy("blog")
	rl.waitRunning(rl.manager, "lone", 2, time.Minute)

	for _, n := range reachNodes {
		for name, network := range map[string]string{"plain1": "bridge", "plain2": "bridge", "attached": "front"} {
			rl.shoal(n, "run", "--detach", "--name", name, "--network", network, "busybox", "sleep", "9999")
		}
	}

	return rl
}

// joinThroughNAT makes the relay the manager. It sees the nodes under other addresses, and they drop each other's
// WireGuard packets.
func (rl reachLab) joinThroughNAT() {
	relay := rl.Host(relayNode).Addr
	rl.shoal(relayNode, "swarm", "init", "--advertise-addr", relay, "--encrypt", "--availability", "drain")
	token := rl.shoal(relayNode, "swarm", "join-token", "-q", "worker")

	for _, n := range reachNodes {
		outer := fmt.Sprint("198.18.0.10", n)
		rl.runOn(relayNode, "ip route add "+outer+" via "+rl.Host(n).Addr)
		rl.runOn(n, fmt.Sprintf(`nft 'table ip router {
			chain out { type nat hook postrouting priority 0; ip daddr %[1]s snat to %[2]s; }
			chain in { type filter hook input priority 0; ip saddr != %[1]s udp dport 7946 drop; }
		}'`, relay, outer))
		rl.shoal(n, "swarm", "join", "--token", token, relay)
	}

	rl.waitWay(relayNode, 1, 2, "through node3")
}

// runOn runs a line of shell on host n, and returns its output.
func (tl *testLab) runOn(n int, line string) string {
	tl.t.Helper()
	out, err := tl.Command(tl.t.Context(), n, "sh", "-c", line).CombinedOutput()
	if err != nil {
		tl.t.Fatalf("on host %d, %s: %v\n%s", n, line, err, out)
	}
	return string(out)
}

func (rl reachLab) deploy(stack string) {
	rl.shoal(rl.manager, "stack", "deploy", "--detach", "-c", "lab/testdata/reach/"+stack+".yaml", stack)
	for service := range strings.FieldsSeq(rl.shoal(rl.manager, "stack", "services", "--format", "{{.Name}}", stack)) {
		rl.waitRunning(rl.manager, service, len(reachNodes), time.Minute)
	}
}

// deployPreviews makes a preview without data, and one with it.
func (rl reachLab) deployPreviews() {
	file := filepath.Join(rl.t.TempDir(), "script and login")
	rl.check(os.WriteFile(file, []byte("x=:y"), 0o600))

	deploy := []string{"deploy", "-p", "site", "-f", "lab/testdata/reach/site.yaml"}
	rl.shoal(rl.manager, append(deploy, "db")...)
	rl.shoal(rl.manager, "stack", "previews", "site", "--domain", "preview.example.test",
		"--scrub", "db="+file, "--login", file)
	rl.shoal(rl.manager, append(deploy, "--preview", "a")...)
	rl.shoal(rl.manager, append(deploy, "--preview", "b", "--with-data")...)
}

func (rl reachLab) waitNetworks() {
	rl.waitFor(time.Minute, "the nodes have their networks", func(ctx context.Context) error {
		_, err := rl.Shoal(ctx, rl.manager, "network", "check")
		return err
	})
}

// wantTable fails the test unless each cell was tried, and every packet did what its cell says.
func (rl reachLab) wantTable(when string) {
	wrong, untried := rl.tryTable()
	for _, p := range wrong[:min(len(wrong), 40)] {
		rl.t.Errorf("%s: %s", when, p)
	}
	if len(wrong)+len(untried) > 0 {
		rl.t.Fatalf("%s: %d probes went wrong; cells without a probe: %q", when, len(wrong), untried)
	}
}

// reachCell names a cell of the table.
type reachCell struct{ row, column string }

// readTable returns the cells of SECURITY.md that say yes or no.
func (rl reachLab) readTable() map[reachCell]bool {
	page, err := os.ReadFile(filepath.Join(rl.Root, "SECURITY.md"))
	rl.check(err)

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
	ctx, cancel := context.WithCancel(rl.t.Context())
	var group sync.WaitGroup
	defer group.Wait()
	defer cancel()

	parties := rl.gatherParties(ctx, &group)
	vni, err := strconv.Atoi(rl.shoal(rl.manager, "network", "inspect", "front", "--format",
		`{{index .Options "com.docker.network.driver.overlay.vxlanid_list"}}`))
	rl.check(err)

	table, probes := rl.readTable(), planProbes(parties, uint32(vni))
	left := maps.Clone(table)
	for _, p := range probes {
		cell := reachCell{p.row, p.from.column}
		isOpen, isKnown := table[cell]
		if !isKnown && p.row != rowTwin {
			rl.t.Fatalf("the table has no answer for %s", p)
		}

		p.isOpen = isOpen || p.row == rowTwin
		if rl.manager == relayNode && p.header != nil { // not even a host gets plain text into an encrypted tunnel
			p.isOpen = false
		}
		delete(left, cell)
	}

	for _, p := range parties {
		rl.check(p.listen(ctx, &group, probes))
	}
	for range 2 { // what is wrongly open has the whole second round to arrive
		rl.check(sendProbes(ctx, probes))
	}

	wrong = slices.DeleteFunc(slices.Clone(probes), (*probe).isRight)
	rl.t.Logf("%d probes between %d parties, %d against the table", len(probes), len(parties), len(wrong))
	return wrong, slices.Collect(maps.Keys(left))
}

// runningContainer is a container as [reachLab.listContainers] finds it.
type runningContainer struct {
	name, pid string
	isOneOff  bool
}

func (rl reachLab) listContainers(n int) (list []runningContainer) {
	for id := range strings.FieldsSeq(rl.shoal(n, "ps", "--quiet")) {
		var c container.InspectResponse
		status, body := rl.callAPI(n, http.MethodGet, "/containers/"+id+"/json", "")
		if status == http.StatusNotFound { // a one-off container has just ended
			continue
		}

		rl.check(json.Unmarshal([]byte(body), &c))
		name, _, _ := strings.Cut(c.Name[1:], ".")
		list = append(list, runningContainer{name, fmt.Sprint(c.State.Pid), !slices.Contains(c.Args, "9999")})
	}
	return list
}

// gatherParties returns all hosts and containers. Build steps, one-off and debug containers run until ctx ends.
func (rl reachLab) gatherParties(ctx context.Context, group *sync.WaitGroup) (parties []*party) {
	add := func(name, column string, node int, namespace string) {
		p := &party{name: name, column: column, node: node, namespace: namespace}
		rl.check(p.readAddrs())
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
			dir := rl.t.TempDir()
			rl.check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM busybox\nRUN "+sleep), 0o644))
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
		rl.t.Fatalf("no node has the one-off container, process %s", pid)
	}

	// A debug container needs no probes of its own, if it has its task's namespace.
	task := rl.waitRunning(rl.manager, "shop_db", 2, time.Minute)[0].ID
	pid = rl.startSleeper(ctx, group, rl.manager, func(sleep string) []string {
		return strings.Fields("debug " + task + " " + sleep)
	})
	isDebugged := func(p *party) bool { return p.name == "shop_db" && isSameNamespace(p.namespace, netOf(pid)) }
	if !slices.ContainsFunc(parties, isDebugged) {
		rl.t.Error("the debug container is not in the network namespace of its task")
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

	rl.waitFor(time.Minute, fmt.Sprint(args, " runs"), func(context.Context) error {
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
