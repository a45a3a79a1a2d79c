// Package shoal_test enforces the repository's rules that the compiler cannot: import directions and the conventions
// of CONTRIBUTING.md.
package shoal_test

import (
	"bufio"
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "shoal.dev/shoal"

// layers lists which of our packages each package may import. "x/*" matches everything below x. The first matching
// row applies; a new package needs a row.
var layers = []struct {
	pkg  string
	uses []string
}{
	{"internal/cron", nil},
	{"internal/timespec", nil},
	{"internal/release", nil},
	{"internal/heap", nil},
	{"internal/durable", nil},
	{"internal/logquery", nil},
	{"internal/durable/boltcheck", nil},
	{"internal/durable/durabletest", []string{"internal/durable"}},
	{"internal/cluster", []string{"internal/edge", "internal/edge/labels", "internal/cron"}},
	{"internal/console/web/bundle", []string{"internal/cluster", "internal/console/wire", "internal/logquery",
		"internal/usage"}},
	{"internal/usage", nil},
	{"internal/usage/host", []string{"internal/usage"}},
	{"internal/history", []string{"internal/durable", "internal/usage"}},
	{"internal/exposition", []string{"internal/cluster", "internal/usage"}},
	{"internal/once", []string{"internal/cluster"}},
	{"internal/once/oncetest", []string{"internal/once"}},
	{"internal/store", []string{"internal/cluster", "internal/once"}},
	{"internal/consensus", []string{"internal/durable", "internal/durable/boltcheck",
		"internal/cluster", "internal/once", "internal/store"}},
	{"internal/roles", []string{"internal/cluster", "internal/edge", "internal/edge/labels", "internal/store"}},
	{"internal/console/team",
		[]string{"internal/cluster", "internal/console/wire", "internal/roles", "internal/store"}},
	{"internal/audit", []string{"internal/cluster", "internal/roles", "internal/store"}},
	{"internal/pki", []string{"internal/durable", "internal/cluster"}},
	{"internal/link", []string{"internal/cluster", "internal/pki"}},
	{"internal/template", []string{"internal/cluster"}},
	{"internal/homes", []string{"internal/cluster", "internal/store", "internal/template"}},
	{"internal/plugin", []string{"internal/cluster"}},
	// Control refuses a service by the same rules by which the engine would refuse its containers.
	{"internal/runnable", []string{
		"internal/cluster", "internal/engine/containerd/logs", "internal/engine/ledger", "internal/engine/volume"}},
	{"internal/control", []string{"internal/homes",
		"internal/audit", "internal/roles", "internal/edge/labels", "internal/edge/routes",
		"internal/cluster", "internal/engine", "internal/engine/ledger", "internal/runnable",
		"internal/alertrules", "internal/notify",
		"internal/once", "internal/store", "internal/pki", "internal/template"}},
	{"internal/tasklog",
		[]string{"internal/cluster", "internal/control", "internal/engine", "internal/link", "internal/logquery"}},
	// The edge's process knows nothing of records.
	{"internal/edge", nil},
	{"internal/edge/routes", []string{"internal/cluster", "internal/edge", "internal/edge/labels", "internal/store"}},
	{"internal/edge/*", []string{"internal/edge"}},
	{"internal/alertrules", []string{"internal/homes",
		"internal/cluster", "internal/edge/routes", "internal/store", "internal/usage"}},
	{"internal/notify", []string{"internal/cluster", "internal/store", "internal/timespec"}},
	{"internal/acme", []string{"internal/cluster", "internal/dnszone", "internal/edge", "internal/edge/routes",
		"internal/store"}},
	{"internal/dnszone", nil},
	{"internal/dnszone/*", []string{"internal/dnszone"}},
	{"internal/site", []string{"internal/cluster", "internal/dnszone", "internal/dnszone/*", "internal/store"}},
	// The console reads records, and changes them only through the API.
	{"internal/console", []string{"internal/console/view", "internal/console/web", "internal/console/wire",
		"internal/cluster", "internal/dryrun", "internal/httpapi", "internal/logquery", "internal/roles",
		"internal/store", "internal/usage"}},
	{"internal/console/view", []string{"internal/console/wire", "internal/audit", "internal/cluster",
		"internal/control", "internal/dryrun", "internal/edge/labels", "internal/httpapi",
		"internal/reconcile/placement", "internal/roles", "internal/store", "internal/usage"}},
	{"internal/console/wire", []string{"internal/cluster", "internal/usage"}},
	// A dry run is the API over a copy of the records.
	{"internal/dryrun", []string{"internal/homes",
		"internal/cluster", "internal/control", "internal/httpapi", "internal/network/local", "internal/store"}},
	// The contracts of the engine and the network know no implementation; an implementation knows its contract.
	{"internal/engine", []string{"internal/usage"}},
	{"internal/engine/containerd/logstore", []string{"internal/durable", "internal/engine/*", "internal/logquery"}},
	{"internal/engine/*", []string{"internal/usage", "internal/durable", "internal/durable/boltcheck",
		"internal/engine", "internal/engine/*"}},
	{"internal/network", []string{"internal/edge", "internal/cluster", "internal/template"}},
	// The client also uses these, to check a host without a daemon.
	{"internal/network/firewall", nil},
	{"internal/network/overhead", nil},
	{"internal/network/sockets", nil},
	{"internal/doctor", []string{"internal/network/firewall", "internal/network/overhead", "internal/network/sockets"}},
	{"internal/cloud", []string{"internal/cluster", "internal/dnszone", "internal/store"}},
	{"internal/cloud/fleet", []string{"internal/cloud", "internal/retire"}},
	{"internal/cloud/aws", []string{"internal/cloud", "internal/dnszone"}},
	{"internal/retire", []string{"internal/setup"}},
	{"internal/setup", []string{"internal/doctor", "internal/durable", "internal/release"}},
	{"internal/network/*", []string{"internal/durable", "internal/network", "internal/network/*", "internal/engine"}},
	// The runner knows no planner, and no planner knows another.
	{"internal/reconcile", []string{"internal/cluster", "internal/store"}},
	// Except rebalance, which asks placement where tasks could go.
	{"internal/reconcile/rebalance", []string{"internal/homes",
		"internal/cluster", "internal/store", "internal/reconcile", "internal/reconcile/placement"}},
	{"internal/reconcile/service", []string{"internal/homes",
		"internal/cluster", "internal/store", "internal/reconcile", "internal/reconcile/placement"}},
	{"internal/reconcile/volume", []string{"internal/homes",
		"internal/cluster", "internal/store", "internal/reconcile", "internal/reconcile/placement"}},
	{"internal/reconcile/liveness",
		[]string{"internal/cluster", "internal/store", "internal/reconcile", "internal/reconcile/service"}},
	{"internal/reconcile/alert", []string{
		"internal/alertrules", "internal/cluster", "internal/store", "internal/reconcile"}},
	{"internal/reconcile/*", []string{"internal/homes",
		"internal/cluster", "internal/store", "internal/reconcile"}},
	// A manager and an agent share only their protocol.
	{"internal/dispatch/protocol", []string{"internal/edge", "internal/cluster", "internal/network", "internal/store"}},
	{"internal/dispatch/*", []string{"internal/link"}},
	{"internal/dispatch", []string{"internal/homes",
		"internal/edge", "internal/edge/routes",
		"internal/cluster", "internal/dispatch/protocol", "internal/link", "internal/network", "internal/store"}},
	{"internal/agent", []string{"internal/usage", "internal/edge",
		"internal/durable", "internal/cluster", "internal/dispatch/protocol", "internal/engine",
		"internal/network", "internal/template"}},
	{"internal/backup", []string{"internal/cluster"}},
	{"internal/agent/keeper", []string{"internal/backup",
		"internal/cluster", "internal/dispatch/protocol", "internal/durable",
		"internal/engine", "internal/engine/tree", "internal/engine/volume", "internal/link", "internal/pki"}},
	{"internal/agent/agenttest",
		[]string{"internal/agent", "internal/cluster", "internal/dispatch/protocol", "internal/network"}},
	{"internal/attach", []string{"internal/cluster", "internal/engine", "internal/network/local",
		"internal/network", "internal/network/fake"}},
	// The API declares what it needs of others and holds no policy.
	{"internal/httpapi/apitest", []string{"internal/usage", "internal/httpapi", "internal/httpapi/*", "internal/doctor",
		"internal/engine", "internal/engine/volume", "internal/control", "internal/store", "internal/cluster",
		"internal/network/fake", "internal/network/local"}},
	{"internal/httpapi/*", nil},
	{"internal/httpapi", []string{"internal/logquery", "internal/usage", "internal/httpapi/*", "internal/control",
		"internal/cluster", "internal/doctor", "internal/engine", "internal/release"}},
	// The simulator has no kernel, no container and no wiring.
	{"internal/sim", []string{"internal/homes",
		"internal/agent", "internal/cluster", "internal/consensus", "internal/control", "internal/dispatch",
		"internal/dispatch/protocol", "internal/engine", "internal/engine/fake",
		"internal/network", "internal/network/fake",
		"internal/reconcile", "internal/reconcile/*", "internal/store"}},
	// Its upper level runs whole daemons as they are wired, on engines and kernels that are fakes.
	{"internal/sim/swarm", []string{"internal/cluster", "internal/consensus", "internal/control",
		"internal/engine", "internal/engine/fake", "internal/network/fake",
		"internal/node", "internal/node/config", "internal/sim", "internal/store"}},
	// Wiring: the one package that sees everything.
	{"internal/node", []string{"internal/*"}},
	{"internal/node/*", []string{"internal/*"}},
	// shoald re-executes itself to mount network volumes.
	{"cmd/shoald", []string{"internal/node", "internal/node/config", "internal/engine/volume", "internal/heap",
		"internal/release"}},
	// The client talks to the API and to nothing else.
	{"cmd/shoal", []string{"cmd/shoal/*", "internal/timespec", "internal/release"}},
	{"cmd/shoal/internal/daemon", nil},
	// Except doctor, which also works without a daemon.
	{"cmd/shoal/internal/doctor", []string{"cmd/shoal/internal/daemon", "internal/doctor"}},
	// And machines, which installs the daemon.
	{"cmd/shoal/internal/machines", []string{"cmd/shoal/internal/volume",
		"cmd/shoal/internal/daemon", "internal/doctor", "internal/release",
		"internal/retire", "internal/setup"}},
	// And compose, which checks files as a manager would.
	{"cmd/shoal/internal/compose",
		[]string{"cmd/shoal/internal/edge", "internal/cluster", "internal/runnable", "internal/template"}},
	{"cmd/shoal/internal/stack",
		[]string{"cmd/shoal/internal/compose", "cmd/shoal/internal/daemon", "cmd/shoal/internal/dryrun"}},
	{"cmd/shoal/internal/logsearch", []string{"cmd/shoal/internal/daemon", "internal/logquery", "internal/timespec"}},
	{"cmd/shoal/internal/dns", []string{"cmd/shoal/internal/daemon", "internal/cluster"}},
	{"cmd/shoal/internal/edge", []string{"cmd/shoal/internal/daemon", "internal/cluster", "internal/edge"}},
	{"cmd/shoal/internal/alert", []string{"cmd/shoal/internal/daemon", "internal/cluster", "internal/timespec"}},
	{"cmd/shoal/internal/volume", []string{"cmd/shoal/internal/daemon", "internal/cluster"}},
	{"cmd/shoal/internal/console", []string{"cmd/shoal/internal/team", "internal/console/wire"}},
	{"cmd/shoal/internal/team", []string{"cmd/shoal/internal/daemon", "internal/cluster", "internal/timespec"}},
	{"cmd/shoal/internal/rotate", []string{"cmd/shoal/internal/daemon", "cmd/shoal/internal/dryrun"}},
	{"cmd/shoal/internal/migrate", []string{"cmd/shoal/internal/daemon", "cmd/shoal/internal/dryrun"}},
	{"cmd/shoal/internal/history", []string{"cmd/shoal/internal/daemon", "internal/timespec", "internal/usage"}},
	{"cmd/shoal/internal/*", []string{"cmd/shoal/internal/daemon"}},
	{"cmd/shoal/*", nil},
	{"cmd/shoal-init", []string{"internal/engine/containerd/children"}}, // it is in memory with every container that has it
	{"cmd/shoal-edge", []string{"internal/edge/process", "internal/edge/proxy"}},
	{"cmd/shoal-aws", []string{"internal/cloud", "internal/cloud/*"}},
	{"cmd/shoal-wireguard", nil},
	{"cmd/containerd-shim-shoal-v1",
		[]string{
			"internal/engine/containerd/children",
			"internal/engine/containerd/crun",
			"internal/engine/containerd/mountns",
			"internal/engine/containerd/shimdata",
		}},
	{"dist/rosetta", nil},
	{"dist/pack", []string{"internal/release"}},
	// Black-box tests and benchmarks import no internals.
	{"lab/awstest", []string{"lab"}},
	{"lab/browser", []string{"lab"}},
	{"lab/images", nil},
	{"lab/images/*", nil},
	{"lab", []string{"lab/images"}},
	{"lab/nameserver", []string{"lab"}},
	{"lab/cmd/*", []string{"lab", "lab/*"}},
	{"bench", []string{"lab", "bench/*"}},
	// Except the benchmark of the control plane alone.
	{"bench/scale", []string{"bench", "internal/*"}},
	{"bench/copy", []string{"internal/engine/tree"}},
	{"bench/*", []string{"lab", "bench", "bench/*"}},
	{"compat", []string{"lab"}},
	{"compat/*", []string{"lab", "compat", "compat/*"}},
}

// foreign restricts third-party modules to the packages that wrap them.
var foreign = []struct {
	module string
	users  []string
}{
	// link hands Raft its streams, as Raft's own interface.
	{"github.com/hashicorp/raft", []string{"internal/consensus", "internal/link", "internal/sim", "bench/scale"}},
	{"github.com/prometheus/client_golang", []string{"internal/exposition"}},
	{"github.com/aws", []string{"internal/cloud/aws"}},
	{"github.com/coreos/go-oidc/v3", []string{"internal/console/team"}},
	{"github.com/evanw/esbuild", []string{"internal/console/web/bundle"}},
	{"github.com/chromedp", []string{"lab/browser"}},
	{"github.com/tidwall/btree", []string{"internal/store"}},
	{"github.com/hashicorp/yamux", []string{"internal/link", "internal/setup"}},
	{"go.etcd.io/bbolt", []string{"internal/consensus", "internal/agent", "internal/engine/*"}},
	{"github.com/containerd/containerd/v2", []string{"internal/engine/*", "cmd/containerd-shim-shoal-v1"}},
	{"github.com/google/nftables", []string{"internal/network/*"}},
	{"github.com/vishvananda/netlink", []string{"internal/network/*"}},
	{"golang.zx2c4.com/wireguard", []string{"internal/network/wireguard", "cmd/shoal-wireguard"}},
	{"github.com/miekg/dns", []string{"lab/authority", "internal/network/dns", "internal/dnszone/rfc2136"}},
	{"github.com/mholt/acmez/v3", []string{"internal/acme"}},
	{"github.com/quic-go/quic-go", []string{"internal/edge/proxy"}},
	{"github.com/letsencrypt/pebble/v2", []string{"lab/authority"}},
	{"github.com/robfig/cron/v3", []string{"internal/cron"}},
	// BuildKit asks for credentials in docker/cli's form.
	{"github.com/docker/cli", []string{"cmd/shoal", "cmd/shoal/*", "internal/engine/builder"}},
	{"github.com/moby/buildkit", []string{"internal/engine/builder", "internal/engine/dockerfile"}},
	{"github.com/anishathalye/porcupine", []string{"internal/sim/swarm"}},
	{"github.com/google/go-containerregistry", []string{"lab", "lab/*", "bench"}},
}

// pure lists the packages whose answers depend on their arguments alone: they read no clock and no randomness, and
// touch neither files nor the network.
var pure = []string{"internal/homes", "internal/alertrules", "internal/console/view",
	"internal/logquery", "internal/edge", "internal/edge/labels", "internal/edge/routes",
	"internal/network", "internal/network/local", "internal/reconcile/*", "internal/template",
	"internal/cron", "internal/timespec", "internal/usage"}

var (
	impureImports = []string{"crypto/rand", "math/rand", "math/rand/v2", "net/http", "os", "os/exec", "syscall"}
	impureCalls   = []string{"time.Now", "time.Since", "time.Until", "time.After", "time.AfterFunc",
		"time.NewTimer", "time.NewTicker", "time.Tick", "time.Sleep", "cluster.NewID",
		"net.Dial", "net.DialTimeout", "net.Listen", "net.ListenPacket", "net.LookupHost",
		"net.LookupIP", "net.Interfaces", "net.InterfaceAddrs"}
)

// meaningless lists package names that describe no job.
var meaningless = []string{"util", "utils", "common", "types", "helper", "helpers", "misc"}

// maxLines is the length from which a file is a design question.
const maxLines = 600

// ownMachine matches paths that exist only on one developer's machine.
var ownMachine = regexp.MustCompile(`/work/(main|shared|\.)|/root/(go|\.)|/home/[a-z]+/|/tmp/(bash_jobs|BRIEF)`)

// source is a parsed Go file.
type source struct {
	name string // its path below the root
	pkg  string // its folder below the root
	test bool
	file *ast.File
	set  *token.FileSet
}

// files returns the repository's files, without build output and test data.
func files(t *testing.T) []string {
	t.Helper()
	var all []string
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && slices.Contains([]string{".git", ".lab", "bin", "node_modules", "testdata"}, d.Name()) {
			return fs.SkipDir
		}

		if d.Type().IsRegular() {
			all = append(all, name)
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return all
}

// parsedSources caches the tree for all tests, which run one after another.
var parsedSources []source

func sources(t *testing.T) []source {
	t.Helper()
	if parsedSources == nil {
		parsedSources = parseSources(t)
	}

	return slices.Clone(parsedSources)
}

func parseSources(t *testing.T) []source {
	t.Helper()
	var all []source
	for _, name := range files(t) {
		if filepath.Ext(name) != ".go" {
			continue
		}

		set := token.NewFileSet()
		f, err := parser.ParseFile(set, name, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}

		all = append(all,
			source{name, filepath.ToSlash(filepath.Dir(name)), strings.HasSuffix(name, "_test.go"), f, set})
	}

	if len(all) < 20 {
		t.Fatalf("only %d Go files: is this the root of the repository?", len(all))
	}

	return all
}

// imports returns the paths that a file imports.
func (s source) imports(t *testing.T) []string {
	t.Helper()
	var paths []string
	for _, i := range s.file.Imports {
		p, err := strconv.Unquote(i.Path.Value)
		if err != nil {
			t.Fatal(err)
		}

		paths = append(paths, p)
	}

	return paths
}

// hasTests reports whether a file has tests itself.
func (s source) hasTests() bool {
	return slices.ContainsFunc(s.file.Decls, func(d ast.Decl) bool {
		fn, ok := d.(*ast.FuncDecl)
		return ok && fn.Recv == nil &&
			(strings.HasPrefix(fn.Name.Name, "Test") || strings.HasPrefix(fn.Name.Name, "Fuzz"))
	})
}

// fits reports whether a package is meant by a pattern of the tables.
func fits(pattern, pkg string) bool {
	if below, ok := strings.CutSuffix(pattern, "/*"); ok {
		return strings.HasPrefix(pkg, below+"/")
	}
	return pattern == pkg
}

func fitsAny(patterns []string, pkg string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return fits(p, pkg) })
}

func TestImportsPointDown(t *testing.T) {
	for _, s := range sources(t) {
		if s.test {
			continue // a test may use fakes and suites of others
		}

		row := slices.IndexFunc(layers, func(l struct {
			pkg  string
			uses []string
		}) bool {
			return fits(l.pkg, s.pkg)
		})
		for _, p := range s.imports(t) {
			own, ok := strings.CutPrefix(p, module+"/")
			switch {
			case !ok:
				for _, f := range foreign {
					if (p == f.module || strings.HasPrefix(p, f.module+"/")) && !fitsAny(f.users, s.pkg) {
						t.Errorf("%s imports %s, which belongs to %s", s.name, p, strings.Join(f.users, ", "))
					}
				}
			case row < 0:
				t.Errorf("%s: package %s has no row in layers: say what it may import", s.name, s.pkg)
			case !fitsAny(layers[row].uses, own):
				t.Errorf("%s imports %s; %s may import %s",
					s.name, own, s.pkg, strings.Join(append([]string{"nothing of ours but"}, layers[row].uses...), " "))
			}
		}
	}
}

func TestPure(t *testing.T) {
	for _, s := range sources(t) {
		if s.test || !fitsAny(pure, s.pkg) || strings.HasSuffix(s.pkg, "test") { // a suite or a harness is no planner
			continue
		}

		for _, p := range s.imports(t) {
			if slices.Contains(impureImports, p) {
				t.Errorf("%s imports %s: %s depends on its arguments alone", s.name, p, s.pkg)
			}
		}

		ast.Inspect(s.file, func(n ast.Node) bool {
			if sel, ok := n.(*ast.SelectorExpr); ok {
				if x, ok := sel.X.(*ast.Ident); ok && slices.Contains(impureCalls, x.Name+"."+sel.Sel.Name) {
					t.Errorf("%s: %s.%s: %s depends on its arguments alone",
						s.set.Position(n.Pos()), x.Name, sel.Sel.Name, s.pkg)
				}
			}

			return true
		})
	}
}

func TestPackagesAreDocumentedAndNamed(t *testing.T) {
	documented := map[string]bool{}
	for _, s := range sources(t) {
		if s.test && s.pkg != "." {
			continue
		}

		documented[s.pkg] = documented[s.pkg] || s.file.Doc != nil && len(s.file.Doc.Text()) > 40
		if name := s.file.Name.Name; slices.Contains(meaningless, name) {
			t.Errorf("%s: a package is named for what it decides, not %s", s.name, name)
		}
	}

	for pkg, ok := range documented {
		if !ok {
			t.Errorf("package %s has no doc that says what it decides, owns and never does", pkg)
		}

		if slices.Contains(meaningless, path.Base(pkg)) {
			t.Errorf("folder %s: a package is named for what it decides", pkg)
		}
	}
}

func TestFilesAreShort(t *testing.T) {
	for _, s := range sources(t) {
		if n := s.set.Position(s.file.FileEnd).Line; n > maxLines {
			t.Errorf("%s has %d lines; from %d on a file is a design question", s.name, n, maxLines)
		}
	}
}

// TestNoSleep checks that tests wait for conditions, not for time to pass; only virtual time may be slept through: in a
// file with bubbles, or in a fake of a package that tests in bubbles.
func TestNoSleep(t *testing.T) {
	all := sources(t)
	bubbles := map[string]bool{}
	for _, s := range all {
		if slices.Contains(s.imports(t), "testing/synctest") {
			bubbles[s.pkg] = true
			bubbles[s.name] = true
		}
	}

	for _, s := range all {
		if !s.test || bubbles[s.name] || bubbles[s.pkg] && !s.hasTests() {
			continue
		}

		ast.Inspect(s.file, func(n ast.Node) bool {
			if sel, ok := n.(*ast.SelectorExpr); ok {
				if x, ok := sel.X.(*ast.Ident); ok && x.Name == "time" && sel.Sel.Name == "Sleep" {
					t.Errorf("%s: time.Sleep in a test: wait for a condition with a deadline", s.set.Position(n.Pos()))
				}
			}

			return true
		})
	}
}

// TestNoInit checks that nothing of ours runs before main.
func TestNoInit(t *testing.T) {
	for _, s := range sources(t) {
		if s.name == "cmd/containerd-shim-shoal-v1/reaper.go" {
			continue // Go has no other way to keep main on the main thread
		}

		for _, d := range s.file.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv == nil && fn.Name.Name == "init" {
				t.Errorf("%s: func init", s.set.Position(fn.Pos()))
			}
		}
	}
}

func TestNoPathsOfOneMachine(t *testing.T) {
	for _, name := range files(t) {
		if name == "layers_test.go" || name == ".git" { // in a second work tree, .git is a file with a path in it
			continue
		}

		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}

		if bytes.IndexByte(data, 0) >= 0 {
			continue
		}

		lines := bufio.NewScanner(bytes.NewReader(data))
		lines.Buffer(nil, 16<<20)
		for n := 1; lines.Scan(); n++ {
			if found := ownMachine.FindString(lines.Text()); found != "" {
				t.Errorf("%s:%d names %s, which nobody else has", name, n, found)
			}
		}

		if err := lines.Err(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
