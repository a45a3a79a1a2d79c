package upgrade_test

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
	"shoal.dev/shoal/test/e2e"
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
	e2e.MixedSwarm
	deployShop, deployWiki []string
}

// deployStacks deploys with the lab's client.
func deployStacks(m e2e.MixedSwarm) upgradeLab {
	f := m.NewFolder()
	f.Write("compose.yaml", upgradedShop)
	f.Write("password.txt", "sesame\n")
	u := upgradeLab{
		MixedSwarm: m,
		deployShop: []string{"deploy", "-f", filepath.Join(f.WorkDir, "compose.yaml")},
		deployWiki: []string{"stack", "deploy", "--detach=false", "-c", m.WriteTempFile(upgradedWiki), "wiki"},
	}

	m.RunClient(m.Old, 1, "env", "set", "--no-deploy", "-p", "shop", "GREETING=hello")
	m.RunClient(m.Old, 1, u.deployShop...)
	m.RunClient(m.Old, 1, u.deployWiki...)
	return u
}

// describe returns the stacks' tasks, and the names of all configs and secrets, which include the revisions.
func (u upgradeLab) describe(via int) string {
	u.T.Helper()
	lines := strings.Fields(u.CLI(via, "config", "ls", "--format", "{{.Name}}"))
	lines = append(lines, strings.Fields(u.CLI(via, "secret", "ls", "--format", "{{.Name}}"))...)
	slices.Sort(lines)
	return u.listTasks(via) + "\n" + strings.Join(lines, "\n")
}

func (u upgradeLab) listTasks(via int) string {
	u.T.Helper()
	var lines []string
	for _, stack := range []string{"shop", "wiki"} {
		tasks := u.CLI(via, "stack", "ps", "--format", "{{.Name}}/{{.ID}}/{{.DesiredState}}", stack)
		lines = append(lines, strings.Fields(tasks)...)
	}

	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func (u upgradeLab) wantSame(event, got, want string) {
	u.T.Helper()
	if got != want {
		u.T.Fatalf("after %s the swarm has\n%s\nand it had\n%s", event, got, want)
	}
}

// checkShop checks the variable, the secret and the volume, and that the job has run once.
func (u upgradeLab) checkShop(via int) {
	u.T.Helper()
	u.WaitOutput(via, "hello", "env", "get", "-p", "shop", "GREETING")
	u.WaitOutput(via, "sesame seeded.", "exec", "shop_db.1", "sh", "-c", "echo $PASSWORD $(cat /data/runs).")
}

// checkOnlyReads checks that a client can read through host via, and cannot change a stack.
func (u upgradeLab) checkOnlyReads(programs string, via int, advice string) {
	u.T.Helper()
	before := u.describe(via)
	for _, command := range []string{"stack ps shop", "status shop", "stack history shop", "env ls -p shop"} {
		u.RunClient(programs, via, strings.Fields(command)...)
	}

	for _, command := range [][]string{
		u.deployShop,
		slices.Concat(u.deployShop, []string{"-p", "other"}),
		u.deployWiki,
		{"stack", "deploy", "-c", u.WriteTempFile(upgradedWiki), "other"},
		{"env", "set", "-p", "shop", "GREETING=bye"},
	} {
		u.WantClientRefused(programs, via, advice, command...)
	}
	u.wantSame("the refusals", u.describe(via), before)
}

func (u upgradeLab) waitHealthy(via int) {
	u.T.Helper()
	u.WaitFor(time.Minute, "the swarm is healthy", func(ctx context.Context) error {
		_, err := u.Shoal(ctx, via, "swarm", "health")
		return err
	})
}

// bootInstalled boots the hosts as machines on which `make install` has installed the release before.
func bootInstalled(m e2e.MixedSwarm, count int) {
	script := fmt.Sprintf("set -e; %s make -s -C %q install; systemctl start shoal",
		e2e.AllowUnoptimized, filepath.Dir(m.Old))

	g, ctx := errgroup.WithContext(m.T.Context())
	for n := 1; n <= count; n++ {
		g.Go(func() error { return e2e.BootWithScript(ctx, m.Lab, n, script) })
	}
	m.Check(g.Wait())
}

func versionOf(m e2e.MixedSwarm, programs string) string {
	return strings.Fields(m.RunClient(programs, 1, "--version"))[2]
}

func adviceForClient(m e2e.MixedSwarm) string {
	return "use the client of version " + versionOf(m, m.Current)
}

// pack returns a folder with the archive of a release's programs.
func pack(m e2e.MixedSwarm, programs string) string {
	dir := m.T.TempDir()
	m.RunOn(0, fmt.Sprintf("cd %q && bin/pack -bin %q -fast -formats tar.zst -version %s -out %q linux/%s",
		m.Root, programs, versionOf(m, programs), dir, runtime.GOARCH))
	return dir
}

// TestUpgradeUnderLoad takes three locked managers and a worker to this version with `shoal upgrade`, and back. It then
// upgrades only the managers, and finishes with a deploy. No task may be replaced, and no request may fail.
func TestUpgradeUnderLoad(t *testing.T) {
	m := e2e.NewPreviousLab(t, lab.Options{Nodes: 4, Off: true})
	bootInstalled(m, 4)
	m.CreateSwarm(4, 3)
	m.CLI(1, "swarm", "update", "--autolock")
	u := deployStacks(m)
	tasks := u.listTasks(1)

	upgrade := []string{"upgrade", "--from", pack(m, m.Current)}
	downgrade := []string{"upgrade", "--downgrade", "--from", pack(m, m.Old)}
	runUnderLoad := func(args ...string) string {
		t.Helper()
		var out string
		event := "shoal " + strings.Join(args, " ")
		u.WantNoLoss(u.StartTraffic(4, 10*e2e.RequestInterval), event,
			func() { out = u.RunClient(u.Current, 1, args...) })
		u.wantSame(event, u.listTasks(1), tasks)
		u.checkShop(1)
		return out
	}

	u.checkOnlyReads(u.Current, 1, adviceForManager)
	runUnderLoad(upgrade...)
	u.checkOnlyReads(u.Old, 1, adviceForClient(m))
	u.RunClient(u.Current, 1, append(u.deployShop, "--dry-run")...) // which must not finish the upgrade

	runUnderLoad(downgrade...)
	u.RunClient(u.Old, 1, u.deployShop...)
	u.wantSame("a deploy by the release before", u.listTasks(1), tasks)

	runUnderLoad(append(upgrade, "node1", "node2", "node3")...)
	u.UseClient(u.Current)
	before := u.describe(1)
	if out := runUnderLoad(u.deployShop...); !strings.Contains(out, finishesUpgrade) {
		t.Errorf("the first deploy does not say %q", finishesUpgrade)
	}
	if out := runUnderLoad(u.deployWiki...); strings.Contains(out, finishesUpgrade) {
		t.Errorf("the second deploy says %q", finishesUpgrade)
	}
	u.wantSame("deploys of unchanged files", u.describe(1), before)
	u.RunClient(u.Current, 1, "env", "set", "-p", "shop", "UNUSED=1") // it reads the revision's stored files
	u.WantClientRefused(u.Current, 1, "Only workers can go back", downgrade...)

	// The release before gives a container Compose's labels only if the task asks for today's behavior.
	u.RunClient(u.Current, 1, "deploy", "-f", u.WriteTempFile(onNode4))
	u.WaitOutput(4, "late_web.1", "ps", "--filter", "label=com.docker.compose.project=late", "--format", "{{.Names}}")
	u.WaitOutput(4, cluster.PreviousRelease, "version", "--format", "{{.Server.Version}}")

	late := u.CLI(1, "stack", "ps", "--quiet", "late")
	runUnderLoad(upgrade...)
	u.wantSame("the worker's upgrade", u.CLI(1, "stack", "ps", "--quiet", "late"), late)
}

// TestUpgradeWaitsForManagers upgrades by hand while one manager is dead. Until that manager is back and upgraded,
// deploys are refused and a push waits, but services can be scaled and heal.
func TestUpgradeWaitsForManagers(t *testing.T) {
	need.Programs(t, "git")
	m := e2e.NewPreviousLab(t, lab.Options{Nodes: 3})
	m.CreateSwarm(3, 3)
	m.CLI(1, "node", "update", "--availability", "drain", "node3")
	u := deployStacks(m)

	fl := m.ServeGit()
	push := func(image string) string {
		file := strings.Replace(upgradedWiki, "hello:1", image, 1)
		return fl.Commit("blog", "Use "+image, map[string]string{"compose.yaml": file})
	}
	push("hello:1")
	fl.CreateSecret("blog", "blog_git", e2e.GitToken)
	fl.CreateSecret("blog", "blog_hook", e2e.HookSecret)
	m.RunClient(m.Old, 1, "stack", "follow", "--git", fl.Url+"blog", "--secret", "blog_git",
		"--hook-secret", "blog_hook", "--ca", fl.CaFile, "blog")

	tasks := u.listTasks(1)
	m.Check(m.Kill(t.Context(), 3))
	m.Upgrade(2)
	m.Upgrade(1)
	m.WaitNodeStatus(1, 3, "Down", time.Minute)
	u.wantSame("the upgrade of two managers", u.listTasks(1), tasks)

	commit := push("hello:2")
	fl.CallHook(1, "blog", e2e.HookSecret)
	u.checkOnlyReads(u.Current, 1, adviceForManager)
	u.WantClientRefused(u.Current, 1, "node3", "swarm", "finish-upgrade")

	m.CLI(1, "service", "scale", "--detach", "shop_web=4")
	victim := m.WaitRunning(1, "shop_web", 4, time.Minute)[0]
	m.CLI(1, "--node", victim.Node, "rm", "--force", victim.Name+"."+victim.ID)
	m.WaitFor(time.Minute, "the task is replaced", func(ctx context.Context) error {
		running, err := m.RunningTasks(ctx, 1, "shop_web")
		if len(running) != 4 || slices.ContainsFunc(running, func(t lab.Task) bool { return t.ID == victim.ID }) {
			return fmt.Errorf("got %v, %v", running, err)
		}
		return nil
	})

	m.Check(m.Start(t.Context(), 3))
	u.waitHealthy(3)
	u.WantClientRefused(u.Current, 3, adviceForManager, u.deployShop...)
	u.WantClientRefused(u.Old, 3, adviceForClient(m), u.deployShop...)

	const showImage = "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Image}} blog_web"
	fl.WaitPrints(1, showImage, "hello:1")
	m.Upgrade(3)
	fl.WaitPrints(1, "stack following blog", "Commit: "+commit, "State: deployed")
	fl.WaitPrints(1, showImage, "hello:2")
	u.checkShop(1)
}

// TestUpgradeSurvivesPowerCut cuts the leader's power as soon as it has saved the cluster state, which is when it
// begins to migrate. The other managers must finish, and the release before must restore what was saved.
func TestUpgradeSurvivesPowerCut(t *testing.T) {
	m := e2e.NewPreviousLab(t, lab.Options{Nodes: 4})
	m.CreateSwarm(3, 3)
	u := deployStacks(m)
	for n := 1; n <= 3; n++ {
		m.Upgrade(n)
		u.waitHealthy(n)
	}

	leader := m.WaitLeader(1, time.Minute)
	other := leader%3 + 1
	saved := filepath.Join(m.Host(leader).Data, "swarm", "raft/before-upgrade.backup")

	var finishing sync.WaitGroup
	finishing.Go(func() { _, _ = m.TryClient(m.Current, other, "swarm", "finish-upgrade") }) // it may fail
	freezeOnceWritten(m.TestLab, leader, saved)
	m.Check(m.Kill(t.Context(), leader))
	finishing.Wait()

	m.WaitFor(time.Minute, "the other managers finish the upgrade", func(context.Context) error {
		_, err := m.TryClient(m.Current, other, "swarm", "finish-upgrade")
		return err
	})
	m.Check(m.Start(t.Context(), leader))
	u.waitHealthy(leader)
	u.checkShop(leader)
	m.WaitRunning(leader, "shop_web", 3, time.Minute)
	m.WaitRunning(leader, "wiki_web", 3, time.Minute)

	after := u.describe(leader)
	m.RunClient(m.Current, leader, u.deployShop...)
	u.wantSame("a deploy of unchanged files", u.describe(leader), after)

	for n := 1; n <= 3; n++ {
		m.Check(m.Kill(t.Context(), n))
	}
	m.UseClient(m.Old)
	m.RunClient(m.Old, 4, "swarm", "restore", "--advertise-addr", m.Host(4).Addr, saved)
	m.WaitRunning(4, "shop_web", 3, time.Minute, 1, 2, 3)
	m.WaitOutput(4, "hello", "env", "get", "-p", "shop", "GREETING")
	m.RunClient(m.Old, 4, "deploy", "-f", m.WriteTempFile(onNode4))
}

// freezeOnceWritten stops the daemon of host n as soon as a file exists. It polls without a pause, to be in time.
func freezeOnceWritten(tl *e2e.TestLab, n int, file string) {
	tl.T.Helper()
	ctx, cancel := context.WithTimeout(tl.T.Context(), e2e.AllowForLoad(time.Minute))
	defer cancel()

	for _, err := os.Stat(file); err != nil; _, err = os.Stat(file) {
		if ctx.Err() != nil {
			tl.T.Fatal(err)
		}
	}
	tl.Check(tl.Freeze(n))
}
