package balance

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/test/need"
)

// testHost is a namespace with a tunnel device, for which a veth stands in.
type testHost struct {
	*Table
	t testing.TB
}

func newHost(t testing.TB) *testHost {
	t.Helper()
	need.Root(t)
	need.Programs(t, "nft")

	h := &testHost{t: t}
	ns, err := netns.Scratch()
	h.must(err)
	t.Cleanup(func() { _ = ns.Close() })

	nl, err := ns.Netlink(unix.NETLINK_ROUTE, unix.NETLINK_NETFILTER)
	h.must(err)
	t.Cleanup(func() { go nl.Close() })
	h.must(nl.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "shoal-vx"}, PeerName: "far"}))

	h.Table, err = Open(Config{NetNS: ns, Netlink: nl, Log: slog.New(slog.NewTextHandler(failOnWrite{t}, nil))})
	h.must(err)
	t.Cleanup(func() { h.must(h.Close()) })
	return h
}

func (h *testHost) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *testHost) apply(s State) {
	h.t.Helper()
	h.must(h.Apply(h.t.Context(), s))
}

// run runs a program in the namespace and returns its output.
func (h *testHost) run(input string, argv ...string) string {
	h.t.Helper()
	var out []byte
	err := h.cfg.NetNS.Do(func() (err error) {
		cmd := exec.CommandContext(h.t.Context(), argv[0], argv[1:]...)
		cmd.Stdin = strings.NewReader(input)
		out, err = cmd.CombinedOutput()
		return err
	})
	if err != nil {
		h.t.Fatalf("%v: %v: %.2000s", argv, err, out)
	}

	return string(out)
}

func (h *testHost) load(script string) {
	h.t.Helper()
	h.run(script, "nft", "-f", "-")
}

// listing is a ruleset in a form that can be compared: the lines of each object, by its kind, family and name.
type listing map[string][]string

var (
	codeOfRule  = regexp.MustCompile(`(?m)^(\w+) shoal (\S+) [\d ]+\n((?:  \[ .*\n)+)`)
	literalName = regexp.MustCompile(`__(set|map)\d+`)
	// nft and we choose different scratch registers in the chains of ports. Its listing shows what flows through them.
	portChainName, register = regexp.MustCompile(`-\d+$`), regexp.MustCompile(`reg \d+`)
)

// list returns the ruleset twice: as nft understands it, and each rule as the instructions that the kernel runs.
func (h *testHost) list() listing {
	h.t.Helper()
	var all struct{ Nftables []map[string]map[string]any }
	h.must(json.Unmarshal([]byte(h.run("", "nft", "-j", "list", "ruleset")), &all))

	out := listing{}
	for _, entry := range all.Nftables[1:] { // the first is about nft itself
		for kind, object := range entry {
			out.add(kind, object)
		}
	}

	code := literalName.ReplaceAllString(h.run("", "nft", "--debug=netlink", "list", "ruleset"), "__$1")
	for _, m := range codeOfRule.FindAllStringSubmatch(code, -1) {
		if portChainName.MatchString(m[2]) {
			m[3] = register.ReplaceAllString(m[3], "reg")
		}

		key := fmt.Sprint("code ", m[1], " ", m[2])
		out[key] = append(out[key], strings.Join(strings.Fields(m[3]), " "))
	}

	return out
}

func (l listing) add(kind string, object map[string]any) {
	key := fmt.Sprint(kind, " ", object["family"], " ", object["name"])
	if kind == "rule" {
		key = fmt.Sprint("rules ", object["family"], " ", object["chain"])
		l[key] = append(l[key], toJSON(object["expr"]))
		return
	}

	if object["hook"] != nil { // among chains of one priority, the order in which they were added counts
		order := fmt.Sprint("order ", object["family"], " ", object["hook"], " ", object["prio"])
		l[order] = append(l[order], key)
	}

	var lines []string
	elements, _ := object["elem"].([]any)
	for _, e := range elements {
		lines = append(lines, toJSON(e))
	}

	slices.Sort(lines)
	delete(object, "elem")
	delete(object, "handle")
	l[key] = append([]string{toJSON(object)}, lines...)
}

func toJSON(v any) string {
	data, _ := json.Marshal(v) // it came from JSON
	return strings.ReplaceAll(string(data), `"`, "")
}

// failOnWrite fails a test whose table logs, which it does if it has to rewrite the ruleset after a failed update.
type failOnWrite struct{ testing.TB }

func (f failOnWrite) Write(line []byte) (int, error) {
	f.Errorf("logged: %s", line)
	return len(line), nil
}
