package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

const (
	// upgradedShop is deployed in the mode compose. Each run of its job adds a line to the volume.
	upgradedShop = `name: shop
services:
  web:
    image: hello:1
    ports: ["8080:80"]
    environment: {GREETING: "${GREETING}"}
    deploy: {replicas: 3, update_config: {monitor: 100ms}}
  seed:
    image: busybox
    command: sh -c 'echo seeded >>/data/runs'
    volumes: ["data:/data"]
  db:
    image: busybox
    init: true
    command: sleep 1d
    volumes: ["data:/data"]
    secrets: [{source: password, target: "env:PASSWORD"}]
    depends_on: {seed: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 100ms}}
volumes: {data: }
secrets:
  password: {file: password.txt}
`
	// upgradedWiki is deployed in the mode swarm.
	upgradedWiki = `services:
  web: {image: "hello:1", deploy: {mode: global, update_config: {monitor: 100ms}}}
`
	// onNode4 is for the host that runs the release before.
	onNode4 = `name: late
services:
  web: {image: "hello:1", deploy: {update_config: {monitor: 100ms}, placement: {constraints: [node.hostname==node4]}}}
`
)

// What the clients say.
const (
	finishesUpgrade  = "finishes the swarm's upgrade"
	adviceForManager = "Run 'shoal upgrade'"
)

// upgradeLab is a swarm of the release before with the stacks shop and wiki.
type upgradeLab struct {
	mixedSwarm
	deployShop, deployWiki []string
}

// deployStacks deploys with the lab's client.
func (m mixedSwarm) deployStacks() upgradeLab {
	f := m.newFolder()
	f.write("compose.yaml", upgradedShop)
	f.write("password.txt", "sesame\n")
	u := upgradeLab{
		mixedSwarm: m,
		deployShop: []string{"deploy", "-f", filepath.Join(f.dir, "compose.yaml")},
		deployWiki: []string{"stack", "deploy", "--detach=false", "-c", m.writeTempFile(upgradedWiki), "wiki"},
	}

	m.runClient(m.old, 1, "env", "set", "--no-deploy", "-p", "shop", "GREETING=hello")
	m.runClient(m.old, 1, u.deployShop...)
	m.runClient(m.old, 1, u.deployWiki...)
	return u
}

// describe returns the stacks' tasks, and the names of all configs and secrets, which include the revisions.
func (u upgradeLab) describe(via int) string {
	u.t.Helper()
	lines := strings.Fields(u.shoal(via, "config", "ls", "--format", "{{.Name}}"))
	lines = append(lines, strings.Fields(u.shoal(via, "secret", "ls", "--format", "{{.Name}}"))...)
	slices.Sort(lines)
	return u.listTasks(via) + "\n" + strings.Join(lines, "\n")
}

func (u upgradeLab) listTasks(via int) string {
	u.t.Helper()
	var lines []string
	for _, stack := range []string{"shop", "wiki"} {
		tasks := u.shoal(via, "stack", "ps", "--format", "{{.Name}}/{{.ID}}/{{.DesiredState}}", stack)
		lines = append(lines, strings.Fields(tasks)...)
	}

	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func (u upgradeLab) wantSame(event, got, want string) {
	u.t.Helper()
	if got != want {
		u.t.Fatalf("after %s the swarm has\n%s\nand it had\n%s", event, got, want)
	}
}

// checkShop checks the variable, the secret and the volume, and that the job has run once.
func (u upgradeLab) checkShop(via int) {
	u.t.Helper()
	u.waitOutput(via, "hello", "env", "get", "-p", "shop", "GREETING")
	u.waitOutput(via, "sesame seeded.", "exec", "shop_db.1", "sh", "-c", "echo $PASSWORD $(cat /data/runs).")
}

// checkOnlyReads checks that a client can read through host via, and cannot change a stack.
func (u upgradeLab) checkOnlyReads(programs string, via int, advice string) {
	u.t.Helper()
	before := u.describe(via)
	for _, command := range []string{"stack ps shop", "status shop", "stack history shop", "env ls -p shop"} {
		u.runClient(programs, via, strings.Fields(command)...)
	}

	for _, command := range [][]string{
		u.deployShop,
		slices.Concat(u.deployShop, []string{"-p", "other"}),
		u.deployWiki,
		{"stack", "deploy", "-c", u.writeTempFile(upgradedWiki), "other"},
		{"env", "set", "-p", "shop", "GREETING=bye"},
	} {
		u.wantClientRefused(programs, via, advice, command...)
	}
	u.wantSame("the refusals", u.describe(via), before)
}

func (u upgradeLab) waitHealthy(via int) {
	u.t.Helper()
	u.waitFor(time.Minute, "the swarm is healthy", func(ctx context.Context) error {
		_, err := u.Shoal(ctx, via, "swarm", "health")
		return err
	})
}

// bootInstalled boots the hosts as machines on which `make install` has installed the release before.
func (m mixedSwarm) bootInstalled(count int) {
	script := fmt.Sprintf("set -e; %s make -s -C %q install; systemctl start shoal",
		allowUnoptimized, filepath.Dir(m.old))

	g, ctx := errgroup.WithContext(m.t.Context())
	for n := 1; n <= count; n++ {
		g.Go(func() error { return bootWithScript(ctx, m.Lab, n, script) })
	}
	m.check(g.Wait())
}

func (m mixedSwarm) versionOf(programs string) string {
	return strings.Fields(m.runClient(programs, 1, "--version"))[2]
}

func (m mixedSwarm) adviceForClient() string {
	return "use the client of version " + m.versionOf(m.current)
}

// pack returns a folder with the archive of a release's programs.
func (m mixedSwarm) pack(programs string) string {
	dir := m.t.TempDir()
	m.runOn(0, fmt.Sprintf("cd %q && bin/pack -bin %q -fast -formats tar.zst -version %s -out %q linux/%s",
		m.Root, programs, m.versionOf(programs), dir, runtime.GOARCH))
	return dir
}

// TestUpgradeUnderLoad takes three locked managers and a worker to this version with `shoal upgrade`, and back. It then
// upgrades only the managers, and finishes with a deploy. No task may be replaced, and no request may fail.
func TestUpgradeUnderLoad(t *testing.T) {
	m := newPreviousLab(t, lab.Options{Nodes: 4, Off: true})
	m.bootInstalled(4)
	m.createSwarm(4, 3)
	m.shoal(1, "swarm", "update", "--autolock")
	u := m.deployStacks()
	tasks := u.listTasks(1)

	upgrade := []string{"upgrade", "--from", m.pack(m.current)}
	downgrade := []string{"upgrade", "--downgrade", "--from", m.pack(m.old)}
	runUnderLoad := func(args ...string) string {
		t.Helper()
		var out string
		event := "shoal " + strings.Join(args, " ")
		u.wantNoLoss(u.startTraffic(4, 10*requestInterval), event, func() { out = u.runClient(u.current, 1, args...) })
		u.wantSame(event, u.listTasks(1), tasks)
		u.checkShop(1)
		return out
	}

	u.checkOnlyReads(u.current, 1, adviceForManager)
	runUnderLoad(upgrade...)
	u.checkOnlyReads(u.old, 1, m.adviceForClient())
	u.runClient(u.current, 1, append(u.deployShop, "--dry-run")...) // which must not finish the upgrade

	runUnderLoad(downgrade...)
	u.runClient(u.old, 1, u.deployShop...)
	u.wantSame("a deploy by the release before", u.listTasks(1), tasks)

	runUnderLoad(append(upgrade, "node1", "node2", "node3")...)
	u.useClient(u.current)
	before := u.describe(1)
	if out := runUnderLoad(u.deployShop...); !strings.Contains(out, finishesUpgrade) {
		t.Errorf("the first deploy does not say %q", finishesUpgrade)
	}
	if out := runUnderLoad(u.deployWiki...); strings.Contains(out, finishesUpgrade) {
		t.Errorf("the second deploy says %q", finishesUpgrade)
	}
	u.wantSame("deploys of unchanged files", u.describe(1), before)
	u.runClient(u.current, 1, "env", "set", "-p", "shop", "UNUSED=1") // it reads the revision's stored files
	u.wantClientRefused(u.current, 1, "Only workers can go back", downgrade...)

	// The release before gives a container Compose's labels only if the task asks for today's behavior.
	u.runClient(u.current, 1, "deploy", "-f", u.writeTempFile(onNode4))
	u.waitOutput(4, "late_web.1", "ps", "--filter", "label=com.docker.compose.project=late", "--format", "{{.Names}}")
	u.waitOutput(4, cluster.PreviousRelease, "version", "--format", "{{.Server.Version}}")

	late := u.shoal(1, "stack", "ps", "--quiet", "late")
	runUnderLoad(upgrade...)
	u.wantSame("the worker's upgrade", u.shoal(1, "stack", "ps", "--quiet", "late"), late)
}

// TestUpgradeWaitsForManagers upgrades by hand while one manager is dead. Until that manager is back and upgraded,
// deploys are refused and a push waits, but services can be scaled and heal.
func TestUpgradeWaitsForManagers(t *testing.T) {
	need.Programs(t, "git")
	m := newPreviousLab(t, lab.Options{Nodes: 3})
	m.createSwarm(3, 3)
	m.shoal(1, "node", "update", "--availability", "drain", "node3")
	u := m.deployStacks()

	fl := m.serveGit()
	push := func(image string) string {
		file := strings.Replace(upgradedWiki, "hello:1", image, 1)
		return fl.commit("blog", "Use "+image, map[string]string{"compose.yaml": file})
	}
	push("hello:1")
	fl.createSecret("blog", "blog_git", gitToken)
	fl.createSecret("blog", "blog_hook", hookSecret)
	m.runClient(m.old, 1, "stack", "follow", "--git", fl.url+"blog", "--secret", "blog_git",
		"--hook-secret", "blog_hook", "--ca", fl.caFile, "blog")

	tasks := u.listTasks(1)
	m.check(m.Kill(t.Context(), 3))
	m.upgrade(2)
	m.upgrade(1)
	m.waitNodeStatus(1, 3, "Down", time.Minute)
	u.wantSame("the upgrade of two managers", u.listTasks(1), tasks)

	commit := push("hello:2")
	fl.callHook(1, "blog", hookSecret)
	u.checkOnlyReads(u.current, 1, adviceForManager)
	u.wantClientRefused(u.current, 1, "node3", "swarm", "finish-upgrade")

	m.shoal(1, "service", "scale", "--detach", "shop_web=4")
	victim := m.waitRunning(1, "shop_web", 4, time.Minute)[0]
	m.shoal(1, "--node", victim.Node, "rm", "--force", victim.Name+"."+victim.ID)
	m.waitFor(time.Minute, "the task is replaced", func(ctx context.Context) error {
		running, err := m.runningTasks(ctx, 1, "shop_web")
		if len(running) != 4 || slices.ContainsFunc(running, func(t lab.Task) bool { return t.ID == victim.ID }) {
			return fmt.Errorf("got %v, %v", running, err)
		}
		return nil
	})

	m.check(m.Start(t.Context(), 3))
	u.waitHealthy(3)
	u.wantClientRefused(u.current, 3, adviceForManager, u.deployShop...)
	u.wantClientRefused(u.old, 3, m.adviceForClient(), u.deployShop...)

	const showImage = "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Image}} blog_web"
	fl.waitPrints(1, showImage, "hello:1")
	m.upgrade(3)
	fl.waitPrints(1, "stack following blog", "Commit: "+commit, "State: deployed")
	fl.waitPrints(1, showImage, "hello:2")
	u.checkShop(1)
}

// TestUpgradeSurvivesPowerCut cuts the leader's power as soon as it has saved the cluster state, which is when it
// begins to migrate. The other managers must finish, and the release before must restore what was saved.
func TestUpgradeSurvivesPowerCut(t *testing.T) {
	m := newPreviousLab(t, lab.Options{Nodes: 4})
	m.createSwarm(3, 3)
	u := m.deployStacks()
	for n := 1; n <= 3; n++ {
		m.upgrade(n)
		u.waitHealthy(n)
	}

	leader := m.waitLeader(1, time.Minute)
	other := leader%3 + 1
	saved := filepath.Join(m.Host(leader).Data, "swarm", "raft/before-upgrade.backup")

	var finishing sync.WaitGroup
	finishing.Go(func() { _, _ = m.tryClient(m.current, other, "swarm", "finish-upgrade") }) // it may fail
	m.freezeOnceWritten(leader, saved)
	m.check(m.Kill(t.Context(), leader))
	finishing.Wait()

	m.waitFor(time.Minute, "the other managers finish the upgrade", func(context.Context) error {
		_, err := m.tryClient(m.current, other, "swarm", "finish-upgrade")
		return err
	})
	m.check(m.Start(t.Context(), leader))
	u.waitHealthy(leader)
	u.checkShop(leader)
	m.waitRunning(leader, "shop_web", 3, time.Minute)
	m.waitRunning(leader, "wiki_web", 3, time.Minute)

	after := u.describe(leader)
	m.runClient(m.current, leader, u.deployShop...)
	u.wantSame("a deploy of unchanged files", u.describe(leader), after)

	for n := 1; n <= 3; n++ {
		m.check(m.Kill(t.Context(), n))
	}
	m.useClient(m.old)
	m.runClient(m.old, 4, "swarm", "restore", "--advertise-addr", m.Host(4).Addr, saved)
	m.waitRunning(4, "shop_web", 3, time.Minute, 1, 2, 3)
	m.waitOutput(4, "hello", "env", "get", "-p", "shop", "GREETING")
	m.runClient(m.old, 4, "deploy", "-f", m.writeTempFile(onNode4))
}

// freezeOnceWritten stops the daemon of host n as soon as a file exists. It polls without a pause, to be in time.
func (tl *testLab) freezeOnceWritten(n int, file string) {
	tl.t.Helper()
	ctx, cancel := context.WithTimeout(tl.t.Context(), allowForLoad(time.Minute))
	defer cancel()

	for _, err := os.Stat(file); err != nil; _, err = os.Stat(file) {
		if ctx.Err() != nil {
			tl.t.Fatal(err)
		}
	}
	tl.check(tl.Freeze(n))
}
