package lab_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/lab"
)

const historyFile = `
x-app: &app
  image: busybox
  command: sleep 100000
  init: true
  environment: {RELEASE: %[1]s}
  configs: [page]
  deploy: {update_config: {monitor: 1s}}
services:
  web: {<<: *app, ports: ["80"], pre_start: [{command: "test %[1]s != bad"}]}
  worker: {<<: *app, depends_on: [web], volumes: [data:/data]}
volumes: {data: {}}
configs: {page: {content: %[1]s}}
`

// TestUpgradeKeepsHistory upgrades a swarm whose stacks 0.3.0 has deployed. Before and after the upgrade is finished,
// a stack keeps its history, rolls back into it, and takes deploys from both clients.
func TestUpgradeKeepsHistory(t *testing.T) {
	old := releaseClone(t, "0.3.0")
	tl := openTestLab(t)
	tl.Shoald = filepath.Join(old, "bin", "shoald")
	tl.check(tl.Up(t.Context(), lab.Options{Nodes: 1}))
	tl.createSwarm(1, 1)

	m := mixedSwarm{testLab: tl, old: filepath.Join(old, "bin"), current: filepath.Join(tl.Root, "bin")}
	early, late := m.deployOldStack("early"), m.deployOldStack("late")
	tl.check(tl.replaceDaemon(1, filepath.Join(m.current, "shoald")))
	tl.waitVersionReported(1)

	early.checkUse()
	if level, err := tl.featureLevel(1); err != nil || level >= int(cluster.Level5) {
		t.Fatalf("the level is %d, %v: a deploy has closed the way back", level, err)
	}

	before := early.describeStack()
	tl.shoal(1, "swarm", "finish-upgrade")
	late.checkUse()
	early.checkRedeploy("four", before)
}

// oldStack is a stack with a history from before the upgrade.
type oldStack struct {
	mixedSwarm
	name, file string
	asDeployed string // what describeStack returned then
}

func (m mixedSwarm) deployOldStack(name string) oldStack {
	s := oldStack{mixedSwarm: m, name: name, file: filepath.Join(m.t.TempDir(), "compose.yaml")}
	s.deploy(m.old, "one")
	if out, err := m.tryClient(m.old, 1, s.writeRelease("bad")...); err == nil {
		m.t.Fatalf("a deploy with a failing step has succeeded:\n%s", out)
	}

	s.deploy(m.old, "two")
	s.asDeployed = s.describeStack()
	return s
}

// writeRelease writes the stack's file, and returns the arguments that deploy it.
func (s oldStack) writeRelease(release string) []string {
	s.check(os.WriteFile(s.file, fmt.Appendf(nil, historyFile, release), 0o600))
	return []string{"deploy", "-p", s.name, "-f", s.file}
}

func (s oldStack) deploy(programs, release string) {
	s.t.Helper()
	s.runClient(programs, 1, s.writeRelease(release)...)
	s.wantRelease(release)
}

func (s oldStack) wantRelease(release string) {
	s.t.Helper()
	for _, service := range []string{"_web", "_worker"} {
		s.waitRunning(1, s.name+service, 1, time.Minute)
		got := s.shoal(1, "exec", s.name+service+".1", "sh", "-c", "echo $RELEASE $(cat /page)")
		if got != release+" "+release {
			s.t.Fatalf("%s%s has the variable and the config %q, want %s", s.name, service, got, release)
		}
	}
}

// describeStack returns the numbers of the stack's revisions, and its running tasks.
func (s oldStack) describeStack() string {
	s.t.Helper()
	var numbers []string
	for _, line := range strings.Split(s.shoal(1, "stack", "history", s.name), "\n")[1:] {
		if isRevision := !strings.HasPrefix(line, " "); isRevision {
			numbers = append(numbers, strings.Fields(line)[0])
		}
	}

	tasks := slices.Concat(s.taskIDs(s.name+"_web"), s.taskIDs(s.name+"_worker"))
	return fmt.Sprint("revisions ", numbers, ", tasks ", tasks)
}

// checkRedeploy deploys the unchanged folder with both clients.
func (s oldStack) checkRedeploy(release, want string) {
	s.t.Helper()
	for _, programs := range []string{s.current, s.old} {
		s.deploy(programs, release)
		if got := s.describeStack(); got != want {
			s.t.Fatalf("after an unchanged deploy by %s, %s has %s; want %s", programs, s.name, got, want)
		}
	}
}

func (s oldStack) checkUse() {
	s.checkRedeploy("two", s.asDeployed)
	s.shoal(1, "stack", "rollback", "--wait", s.name) // past the one that has failed
	s.wantRelease("one")

	s.deploy(s.old, "three")
	s.deploy(s.current, "four")
	s.checkRedeploy("four", s.describeStack())
	s.shoal(1, "stack", "rollback", "--wait", s.name)
	s.wantRelease("three")

	s.shoal(1, "stack", "rollback", "--wait", "--to", "3", s.name)
	s.wantRelease("two")
	s.deploy(s.current, "four")
}
