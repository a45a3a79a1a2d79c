// Package arch_test enforces the repository's rules that the compiler cannot: import directions and the conventions
// of CONTRIBUTING.md.
package arch_test

import (
	"fmt"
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

// layers lists the folders of internal/ from the bottom up. A package may import its own layer and those before it.
// ARCHITECTURE.md describes them.
var layers = []string{
	"lib", "cluster", "engine", "network", "link", "agent", "edge", "volume", "monitor", "control", "api", "node",
}

// limit names all that a package may import of ours, besides internal/lib/*. "x/*" matches everything below x, and
// "x/..." x as well.
type limit struct {
	pkg  string
	uses []string
}

// limits holds the rules that are stricter than the order of the layers. The first matching row applies. A package
// outside internal/ needs a row.
var limits = []limit{
	// Records know nothing of their storage, and the store nothing of Raft.
	{"internal/cluster", []string{"internal/cluster/httproute/...", "internal/cluster/gap", "internal/cluster/sleep",
		"internal/cluster/tokentext"}},
	{"internal/cluster/tokentext", nil},
	{"internal/cluster/gap", nil},
	{"internal/cluster/sleep", nil},
	{"internal/cluster/httproute/...", []string{"internal/cluster/httproute", "internal/cluster/gap",
		"internal/cluster/sleep"}},
	// The client and shoal-aws use the API's paths and messages, and must stay light.
	{"internal/cluster/shoalapi", []string{"internal/cluster", "internal/cluster/sleep", "internal/cluster/intent",
		"internal/cluster/httproute"}},
	{"internal/cluster/intent", []string{"internal/cluster", "internal/cluster/sleep"}},
	{"internal/cluster/cloudinfo", []string{"internal/cluster"}},
	{"internal/cluster/published", []string{"internal/cluster", "internal/cluster/cloudinfo"}},
	{"internal/cluster/mask", []string{"internal/cluster", "internal/cluster/httproute/labels"}},
	{"internal/cluster/preview", []string{"internal/cluster", "internal/cluster/httproute/labels"}},
	{"internal/monitor/status", []string{"internal/cluster", "internal/cluster/shoalapi", "internal/cluster/intent"}},
	{"internal/cluster/store", []string{"internal/cluster", "internal/cluster/once", "internal/cluster/httproute/..."}},
	// The engine knows no cluster. Its contract and the network's know no implementation.
	{"internal/engine", nil},
	// BuildKit's server stays out of the daemon, whose memory it would take.
	{"internal/engine/builder", []string{"internal/engine", "internal/engine/builder/wire",
		"internal/engine/containerd/images", "internal/engine/ledger"}},
	{"internal/engine/*", []string{"internal/engine/..."}},
	{"internal/network", []string{"internal/cluster", "internal/cluster/httproute", "internal/cluster/template",
		"internal/cluster/gap"}},
	{"internal/network/attach", []string{"internal/cluster", "internal/engine", "internal/network/..."}},
	// The client also uses these, to check a host without a daemon.
	{"internal/network/firewall", nil},
	{"internal/network/overhead", nil},
	{"internal/network/sockets", nil},
	{"internal/monitor/doctor",
		[]string{"internal/network/firewall", "internal/network/overhead", "internal/network/sockets"}},
	{"internal/network/*", []string{"internal/network/...", "internal/engine", "internal/cluster/gap"}},
	// An agent has no store and no implementation. It shares only the protocol with its manager.
	{"internal/agent/...", []string{"internal/agent", "internal/cluster", "internal/cluster/httproute",
		"internal/cluster/mask", "internal/cluster/template", "internal/engine", "internal/link/protocol",
		"internal/network", "internal/network/sockets", "internal/cluster/sleep"}},
	// The edge's process knows nothing of records.
	{"internal/edge/visitors", nil},
	{"internal/edge/proxy", []string{"internal/cluster/httproute", "internal/edge/accesslog", "internal/edge/visitors",
		"internal/cluster/gap", "internal/cluster/sleep", "internal/cluster/tokentext"}},
	{"internal/edge/process", []string{"internal/cluster/httproute", "internal/edge/accesslog", "internal/cluster/sleep"}},
	{"internal/edge/accesslog", nil},
	{"internal/edge/dnszone/...", []string{"internal/edge/dnszone"}},
	// The runner knows no planner. A planner knows no other, except to ask where a task could go or what a slot needs.
	{"internal/control/reconcile", []string{"internal/cluster", "internal/cluster/store"}},
	{"internal/control/reconcile/liveness", planner("internal/control/reconcile/service")},
	{"internal/control/reconcile/rebalance", planner("internal/control/reconcile/placement")},
	{"internal/control/reconcile/service", planner("internal/control/reconcile/placement", "internal/control/transition",
		"internal/cluster/gap", "internal/cluster/sleep", "internal/control/depends",
		"internal/control/stack/readiness")},
	{"internal/control/reconcile/idle", planner("internal/cluster/sleep", "internal/cluster/shoalapi",
		"internal/control/reconcile/placement", "internal/control/depends")},
	{"internal/control/reconcile/hooks", planner("internal/control/depends", "internal/control/transition")},
	{"internal/control/reconcile/volume", planner("internal/control/reconcile/placement")},
	{"internal/control/reconcile/placement", planner("internal/control/policy")},
	{"internal/control/reconcile/alert", planner("internal/monitor/alertrules", "internal/control/stack/redact")},
	{"internal/control/reconcile/*", planner()},
	// The API declares what it needs of others. It holds no policy and reads no store.
	{"internal/api/httpapi", []string{"internal/api/httpapi/*", "internal/cluster", "internal/cluster/shoalapi",
		"internal/control", "internal/control/stack/check", "internal/control/transition", "internal/control/visible",
		"internal/engine", "internal/monitor/doctor", "internal/monitor/tasklog"}},
	{"internal/api/httpapi/compat", nil},
	// The console reads records, and changes them only through the API.
	{"internal/api/console", []string{"internal/api/...", "internal/cluster", "internal/cluster/shoalapi",
		"internal/cluster/store", "internal/cluster/httproute", "internal/control/roles"}},

	// The simulator has no kernel, no container and no wiring.
	{"test/sim", []string{"internal/agent", "internal/cluster/...", "internal/control/...", "internal/engine",
		"internal/engine/fake", "internal/link/protocol", "internal/network", "internal/network/fake",
		"internal/volume/homes"}},
	// Its upper level runs whole daemons as they are wired, on engines and kernels that are fakes.
	{"test/sim/swarm", []string{"internal/cluster/...", "internal/control", "internal/engine", "internal/engine/fake",
		"internal/network/fake", "internal/node", "internal/node/config", "test/sim",
		"internal/agent", "internal/network/sockets",
		"internal/control/privilege", "internal/control/roles", "internal/network", "test/need", "test/exposure",
		"internal/api/child", "internal/volume/homes", "internal/volume/restic", "internal/edge/proxy",
		"internal/control/stack/exposure"}},

	// shoald re-executes itself to mount network volumes, and to serve DNS.
	{"cmd/shoald", []string{"internal/node", "internal/node/config", "internal/engine/volume",
		"internal/network/dnsprocess"}},
	{"cmd/shoal-buildkit", []string{"internal/engine/builder/child", "internal/engine/containerd/liblog"}},
	// The client talks to the API and to nothing else, except: doctor also works without a daemon, machines installs
	// one, and compose checks files as a manager would.
	{"cmd/shoal/internal/doctor", client("internal/monitor/doctor")},
	{"cmd/shoal/internal/edge", client("internal/cluster/httproute/labels")},
	{"cmd/shoal/internal/machines", client("internal/monitor/doctor", "cmd/internal/*")},
	{"cmd/shoal/internal/deploy/load/compose", deploying("internal/control/runnable",
		"internal/cluster/template", "internal/cluster/httproute/labels")},
	{"cmd/shoal/internal/deploy/...", deploying()},
	// A prune runs restic on the admin's computer, with a key that no daemon may see.
	{"cmd/shoal/internal/volume", client("internal/volume/restic")},
	{"cmd/shoal/internal/console", client("internal/api/console/wire", "internal/api/console/web")},
	// A takeover's containers run the client on the machines themselves.
	{"cmd/shoal/internal/takeover/...",
		client("cmd/internal/setup", "internal/monitor/doctor", "internal/network/sockets", "internal/volume/treecopy")},
	{"cmd/shoal/internal/manual", client("docs")},
	{"cmd/shoal/internal/stack", client("docs", "cmd/shoal/internal/policy",
		"internal/cluster/preview", "internal/control/stack/check")},
	{"cmd/shoal/internal/manual/book", nil},
	{"cmd/shoal/...", client()},
	{"cmd/internal/retire", []string{"cmd/internal/setup", "internal/cluster/shoalapi", "internal/cluster/intent"}},
	{"cmd/internal/*", []string{"cmd/internal/setup", "internal/monitor/doctor"}},
	{"cmd/shoal-init", []string{"internal/engine/containerd/children"}}, // it is in memory with every container
	{"cmd/shoal-edge", []string{"internal/edge/process", "internal/edge/proxy"}},
	{"cmd/shoal-aws/...", []string{"cmd/shoal-aws/*", "cmd/internal/retire", "internal/cluster/shoalapi",
		"internal/cluster/cloudinfo", "internal/edge/cloud", "internal/edge/dnszone"}},
	{"cmd/shoal-cloud/...", []string{"cmd/shoal-cloud/*", "cmd/internal/cloud", "dist"}},
	{"cmd/shoal-wireguard", nil},
	{"cmd/containerd-shim-shoal-v1", []string{"internal/engine/containerd/children", "internal/engine/containerd/crun",
		"internal/engine/containerd/mountns", "internal/engine/containerd/shimdata"}},
	{"dist/site/sitetest", []string{"dist/site", "test/need"}},
	{"dist/site/mksite", []string{"dist/site"}},
	{"dist/image", []string{"internal/monitor/doctor"}},
	{"dist/...", nil},
	{"docs", nil},
	{"docs/generate", []string{"internal/api/httpapi", "internal/api/httpapi/openapi", "internal/cluster"}},
	{"test/need", nil},
	{"test/seed", nil},
	{"test/testsize", nil},
	{"test/exposure", nil}, // its oracle shares no code with the product
	{"test/mounttest", []string{"test/need"}},
	{"test/firewalls", []string{"test/need"}},

	// Black-box tests and benchmarks import no internals, except those that measure one part alone.
	{"lab/...", []string{"lab/...", "test/need", "test/testsize"}},
	{"test/e2e", []string{"lab/...", "test/*", "internal/cluster/shoalapi"}},
	{"bench/scale", []string{"bench", "internal/*"}},
	{"bench/cmd/edge", []string{"bench", "internal/*"}},
	{"bench/copy", []string{"internal/volume/treecopy"}},
	{"bench/...", []string{"lab", "lab/gitserver", "bench/..."}},
	{"compat/...", []string{"lab", "compat/..."}},
}

// planner returns what every planner may import, and more.
func planner(more ...string) []string {
	return append(more, "internal/cluster", "internal/cluster/store", "internal/control/reconcile",
		"internal/volume/homes", "internal/monitor/status", "internal/cluster/intent")
}

// client returns what every command of the client may import, and more.
func client(more ...string) []string {
	return append(more, "cmd/shoal/internal/*", "internal/cluster", "internal/cluster/httproute",
		"internal/cluster/cloudinfo", "internal/cluster/mask", "internal/cluster/shoalapi", "internal/monitor/status",
		"internal/cluster/sleep", "internal/cluster/intent")
}

// deploying returns what a deploy may import, and more. That leaves out the packages that are only commands.
func deploying(more ...string) []string {
	return append(more, "cmd/shoal/internal/deploy/*", "cmd/shoal/internal/canary", "cmd/shoal/internal/daemon",
		"cmd/shoal/internal/advice", "cmd/shoal/internal/tasklog", "internal/cluster/mask",
		"internal/cluster/httproute/labels", "internal/cluster/preview", "internal/cluster/published",
		"cmd/shoal/internal/dryrun", "cmd/shoal/internal/progress", "cmd/shoal/internal/prompt", "internal/cluster",
		"internal/cluster/httproute", "internal/cluster/shoalapi", "internal/monitor/status", "internal/cluster/intent")
}

// foreign restricts third-party modules to the packages that wrap them.
var foreign = []struct {
	module string
	users  []string
}{
	// link hands Raft its streams, as Raft's own interface.
	{"github.com/hashicorp/raft", []string{"internal/cluster/consensus", "internal/link", "test/sim", "bench/scale"}},
	{"github.com/prometheus/client_golang", []string{"internal/monitor/prometheus"}},
	{"github.com/aws", []string{"cmd/shoal-aws/internal/aws", "cmd/shoal-cloud/internal/aws", "internal/volume/restic"}},
	// The daemon and the client take only the signer. The SDK's clients take minutes to compile.
	{"github.com/aws/aws-sdk-go-v2/service", []string{"cmd/shoal-aws/internal/aws", "cmd/shoal-cloud/internal/aws"}},
	{"github.com/hetznercloud", []string{"cmd/shoal-cloud/internal/hetzner", "lab/cloudtest"}},
	{"github.com/coreos/go-oidc/v3", []string{"internal/api/console/team"}},
	{"github.com/go-git", []string{"cmd/shoal/internal/deploy/load/git"}},
	{"github.com/evanw/esbuild", []string{"internal/api/console/web/bundle"}},
	{"github.com/yuin/goldmark/v2", []string{"cmd/shoal/internal/manual/book"}},
	{"github.com/chromedp", []string{"lab/browser", "test/e2e"}},
	{"github.com/tidwall/btree", []string{"internal/cluster/store"}},
	{"github.com/hashicorp/yamux", []string{"internal/link", "internal/lib/tunnel", "cmd/internal/setup", "cmd/shoal/internal/multiplex"}},
	{"go.etcd.io/bbolt", []string{"internal/cluster/consensus", "internal/agent", "internal/engine/*"}},
	{"github.com/containerd/containerd/v2", []string{"internal/engine/*", "cmd/containerd-shim-shoal-v1"}},
	{"github.com/google/nftables", []string{"internal/network/*", "internal/edge/floating"}},
	{"github.com/vishvananda/netlink", []string{"internal/network/*", "internal/edge/floating"}},
	{"golang.zx2c4.com/wireguard", []string{"internal/network/wireguard", "cmd/shoal-wireguard"}},
	{"github.com/miekg/dns", []string{"lab/authority", "internal/network/dns", "internal/edge/dnszone/rfc2136"}},
	{"github.com/mholt/acmez/v3", []string{"internal/edge/acme"}},
	{"github.com/quic-go/quic-go", []string{"internal/edge/proxy"}},
	{"github.com/letsencrypt/pebble/v2", []string{"lab/authority"}},
	{"github.com/robfig/cron/v3", []string{"internal/lib/cron"}},
	// BuildKit asks for credentials in docker/cli's form.
	{"github.com/docker/cli", []string{"cmd/shoal", "cmd/shoal/*", "internal/engine/builder"}},
	{"github.com/moby/buildkit", []string{"internal/engine/builder/...", "internal/engine/dockerfile"}},
	{"github.com/anishathalye/porcupine", []string{"test/sim/swarm"}},
	{"github.com/google/go-containerregistry", []string{"lab", "lab/*", "bench", "compat/twin/play"}},
}

// pure lists the packages whose answers depend on their arguments alone: they read no clock and no randomness, and
// touch neither files nor the network.
var pure = []string{"internal/volume/homes", "internal/monitor/alertrules", "internal/api/console/view",
	"internal/lib/logquery", "internal/cluster/httproute", "internal/cluster/httproute/labels", "internal/edge/routes",
	"internal/network", "internal/network/local", "internal/control/reconcile/*", "internal/cluster/template",
	"internal/lib/cron", "internal/lib/timespec", "internal/lib/usage", "internal/control/policy",
	"internal/monitor/status", "internal/control/drill", "internal/control/depends", "internal/control/transition",
	"internal/control/stack/datasafety", "internal/cluster/intent", "internal/control/stack/check",
	"internal/control/stack/destructive", "internal/control/stack/drift", "internal/control/stack/exposure",
	"internal/control/stack/history", "internal/control/stack/limitations", "internal/control/stack/readiness",
	"internal/control/stack/rollout"}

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

// source is a parsed Go file.
type source struct {
	name string // its path below the root
	pkg  string // its folder below the root
	test bool
	file *ast.File
	set  *token.FileSet
}

// enterRoot makes the repository's root the working directory until the test ends. TestMain cannot do that: go test
// would not see the change, watch the wrong files, and report cached results after an edit.
func enterRoot(t *testing.T) {
	t.Helper()
	if _, err := os.Stat("go.mod"); err != nil {
		t.Chdir("../..")
	}
}

// files returns the repository's files, without build output and test data.
func files(t *testing.T) []string {
	t.Helper()
	enterRoot(t)

	var all []string
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		skipped := slices.Contains([]string{".git", "bin", "node_modules", "testdata"}, d.Name())
		if d.IsDir() && (skipped || strings.HasPrefix(name, ".lab")) {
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
	enterRoot(t)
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
	if top, ok := strings.CutSuffix(pattern, "/..."); ok {
		return pkg == top || strings.HasPrefix(pkg, top+"/")
	}
	if below, ok := strings.CutSuffix(pattern, "/*"); ok {
		return strings.HasPrefix(pkg, below+"/")
	}
	return pattern == pkg
}

func fitsAny(patterns []string, pkg string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return fits(p, pkg) })
}

// layerOf returns the place of a package's layer in layers, or -1.
func layerOf(pkg string) int {
	return slices.IndexFunc(layers, func(layer string) bool { return fits("internal/"+layer+"/...", pkg) })
}

// checkImport returns an error if a package may not import another of ours.
func checkImport(pkg, imported string) error {
	layer := layerOf(pkg)
	if layer >= 0 && (layerOf(imported) < 0 || layerOf(imported) > layer) {
		return fmt.Errorf("the layer %s may import only %s", layers[layer], strings.Join(layers[:layer+1], ", "))
	}

	row := slices.IndexFunc(limits, func(l limit) bool { return fits(l.pkg, pkg) })
	if row < 0 && layer < 0 {
		return fmt.Errorf("package %s has no row in limits: say what it may import", pkg)
	}
	if row >= 0 && !fits("internal/lib/*", imported) && !fitsAny(limits[row].uses, imported) {
		return fmt.Errorf("%s may import only internal/lib/* %s", pkg, strings.Join(limits[row].uses, " "))
	}

	return nil
}

func TestInternalHasOnlyLayers(t *testing.T) {
	for _, s := range sources(t) {
		if fits("internal/...", s.pkg) && layerOf(s.pkg) < 0 {
			t.Errorf("%s is in none of the layers %s", s.name, strings.Join(layers, ", "))
		}
	}
}

// TestImportsPointDown exempts tests, which may use the fakes and suites of any layer.
func TestImportsPointDown(t *testing.T) {
	for _, s := range productSources(t) {
		for _, p := range s.imports(t) {
			if own, ok := strings.CutPrefix(p, module+"/"); ok {
				if err := checkImport(s.pkg, own); err != nil {
					t.Errorf("%s imports %s: %v", s.name, own, err)
				}
			}

			for _, f := range foreign {
				if fits(f.module+"/...", p) && !fitsAny(f.users, s.pkg) {
					t.Errorf("%s imports %s, which belongs to %s", s.name, p, strings.Join(f.users, ", "))
				}
			}
		}
	}
}

// ownAPI matches the prefix of Shoal's own routes, and its headers for clients. Docker's /v1.NN on a host named shoal
// is something else.
var ownAPI = regexp.MustCompile(`shoal/v1([^.]|$)|Shoal-(Node|Dry-Run|Stale)`)

// TestOnlyShoalAPISpellsPaths exempts tests, labs and benchmarks, which pin what is on the wire.
func TestOnlyShoalAPISpellsPaths(t *testing.T) {
	for _, s := range productSources(t) {
		if !fitsAny([]string{"cmd/...", "internal/..."}, s.pkg) || s.pkg == "internal/cluster/shoalapi" {
			continue
		}

		for node := range ast.Preorder(s.file) {
			if literal, ok := node.(*ast.BasicLit); ok && ownAPI.MatchString(literal.Value) {
				t.Errorf("%s: %s: use a constant of package shoalapi", s.set.Position(node.Pos()), literal.Value)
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
		if s.test && s.pkg != "test/arch" {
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
		isTest := s.test || s.pkg == "test/e2e"
		if !isTest || bubbles[s.name] || bubbles[s.pkg] && !s.hasTests() {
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

func TestDeployKnowsNoFlags(t *testing.T) {
	for _, s := range sources(t) {
		for _, imported := range s.imports(t) {
			if fits("cmd/shoal/internal/deploy/...", s.pkg) && fits("github.com/spf13/*", imported) {
				t.Errorf("%s imports %s: flags end at the command, so add to deploy.Options", s.name, imported)
			}
		}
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
