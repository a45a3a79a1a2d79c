package upgrade_test

import (
	"bufio"
	_ "embed"
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

//go:embed testdata/takeover.yaml
var takeoverStack []byte

// takeoverLab is two machines on which Docker runs the stack shop, beside Shoal.
type takeoverLab struct {
	e2e.Laptop
	// counted is the highest number that shop_db has served.
	counted int
}

func newTakeoverLab(t *testing.T) *takeoverLab {
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 2, Off: true}).BootWithoutIPv6(2, 1)
	lt.WriteFile("shop/compose.yaml", takeoverStack)
	lt.WriteFile("shop/note", []byte("note"))
	lt.Run("docker1 node update --label-add disk=big node2 && docker1 stack deploy -c shop/compose.yaml shop")
	lt.Run("shoal up root@198.18.0.1 root@198.18.0.2")

	tl := &takeoverLab{Laptop: lt}
	tl.checkRunsIn("docker1", "shoal")
	return tl
}

// checkRunsIn fails unless one client's swarm alone runs shop, with every number that has ever been served.
func (tl *takeoverLab) checkRunsIn(client, other string) {
	tl.T.Helper()
	const count = " service ls --format '{{.Name}} {{.Replicas}}' | grep -c '^shop_[a-z]* [12]/')"
	await(tl.Laptop, "shop runs in "+client, "test $("+client+count+" = 2 && curl -fsm5 198.18.0.2:8080/count >count")
	tl.Run("test $(" + other + count + " = 0")

	counted, err := strconv.Atoi(tl.Run("seq $(wc -l <count) | cmp - count && tail -n1 count"))
	if err != nil || counted <= tl.counted {
		tl.T.Fatalf("shop_db has counted to %d, want more than %d: %v", counted, tl.counted, err)
	}

	tl.counted = counted
}

// interrupt starts a command, calls do once it has printed a line with the words, and kills the client.
func (tl *takeoverLab) interrupt(command, words string, do func()) {
	tl.T.Helper()
	cmd := tl.ShellCommand(tl.T.Context(), "exec "+command+" 2>&1")
	out, err := cmd.StdoutPipe()
	tl.Check(err)
	tl.Check(cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()

	for lines := bufio.NewScanner(out); lines.Scan(); {
		tl.T.Log(lines.Text())
		if strings.Contains(lines.Text(), words) {
			do()
			return
		}
	}

	tl.T.Fatalf("%s has ended without printing %q", command, words)
}

// TestTakeover moves a stack from a real Docker swarm to Shoal and back, and lets a move fail.
func TestTakeover(t *testing.T) {
	tl := newTakeoverLab(t)
	tl.addDockerSetting(1, "log-opts", map[string]string{"max-size": "7m"}) // needs a restart of the leading node
	tl.Run("shoal takeover --dry-run shop", "shop_data", "stays on node2, for port 8080", "log-opts")
	tl.Run("test -z \"$(shoal ps -aq; shoal image ls -q; shoal secret ls -q; shoal config ls -q)\"")
	tl.Expect(1, "shoal takeover shop", "add --yes")
	tl.Expect(1, "shoal takeover --undo shop", "nothing to undo")

	tl.Run("shoal takeover --yes shop", "Running in Shoal", "To go back: shoal takeover --undo shop", "switch it off")
	tl.checkRunsIn("shoal", "docker1")
	tl.OnMachine(1, "cat /etc/shoal/daemon.json", `"docker-paths": "shoal"`, `"max-size": "7m"`)
	tl.Run("shoal takeover --yes shop", "Taken over already")

	const listTasks = "shoal service ps -q -f _up-to-date=true -f desired-state=running shop_db shop_web | sort"
	before := tl.Run(listTasks)
	if after := tl.Run("shoal stack deploy -d -c shop/compose.yaml shop >deployed && " + listTasks); after != before {
		t.Errorf("after a deploy, the tasks are %q, want %q", after, before)
	}

	tl.Run("shoal takeover --undo --yes shop", "Back in Docker")
	tl.checkRunsIn("docker1", "shoal")
	tl.Run("! docker1 service inspect -f '{{json .Spec}}' shop_db shop_web | grep 'takeover\\|node.id'")

	// It runs only on a node with Docker's ID.
	tl.Run(`docker1 service create -q --name picky --endpoint-mode dnsrr --network shop_default --stop-signal KILL \
		-e 'NODE={{.Node.ID}}' busybox sh -c "echo '$(docker1 node ls -q)' | grep \$NODE && sleep 1000"`)
	tl.Expect(1, "shoal takeover --yes --timeout 20s shop", "picky runs 0 of 1", "Going back to Docker")
	tl.checkRunsIn("docker1", "shoal")
	tl.Run("test -z \"$(shoal service ls -q; shoal config ls -qf label=shoal.takeover)\"")
}

func (tl *takeoverLab) addDockerSetting(n int, key string, value any) {
	path := filepath.Join(tl.Host(n).Dir, "dockerd.json")
	data, err := os.ReadFile(path)
	tl.Check(err)

	var settings map[string]any
	tl.Check(json.Unmarshal(data, &settings))
	settings[key] = value
	data, err = json.Marshal(settings)
	tl.Check(err)
	tl.Check(os.WriteFile(path, data, 0o644))
}

// TestTakeoverOfEverything moves two groups, of which one has replicas with their own data, and a job. Its undo meets a
// second copy, which a CI has deployed to Docker.
func TestTakeoverOfEverything(t *testing.T) {
	tl := newTakeoverLab(t)
	const create = "docker1 service create -q --endpoint-mode dnsrr --stop-signal KILL "
	tl.Run(create + "--name job --mode replicated-job busybox true")
	tl.Run(create + `--name pair --constraint node.hostname==node2 --mount 'source=v{{.Task.Slot}},target=/v' \
		busybox sh -c 'echo >>/v/starts; sleep 1000' &&
		docker1 service update -q --constraint-rm node.hostname==node2 --replicas 2 pair`)
	const checkStarts = `test $(CLIENT2 exec $(CLIENT2 ps -qf name=pair.1) cat /v/starts | wc -l) = STARTS &&
		test $(CLIENT1 exec $(CLIENT1 ps -qf name=pair.2) cat /v/starts | wc -l) = STARTS`

	tl.Run("shoal takeover --yes", "left to your next deploy", "Moving pair", "switch it off")
	tl.checkRunsIn("shoal", "docker1")
	tl.Run(strings.NewReplacer("CLIENT", "shoal --node node", "STARTS", "2").Replace(checkStarts))

	tl.Run("docker1 service scale -d shop_db=1")
	await(tl.Laptop, "the second copy is seen", "shoal takeover shop 2>&1 | grep 'but shop_db runs in Docker'")
	tl.Expect(1, "shoal takeover --undo --yes", "RISK", "add --force")
	tl.Run("shoal takeover --undo --yes --force")
	tl.checkRunsIn("docker1", "shoal")
	tl.Run(strings.NewReplacer("CLIENT", "docker", "STARTS", "3").Replace(checkStarts))
}

// TestTakeoverSurvivesKills kills the client, the leading container and its node, and dockerd, each at another step.
// The tests of package takeover cover all steps.
func TestTakeoverSurvivesKills(t *testing.T) {
	tl, ctx := newTakeoverLab(t), t.Context()
	const takeover, undo = "shoal takeover --yes shop", "shoal takeover --undo --yes shop"
	halt := func() { tl.Run("shoal kill shoal-takeover-lead") }

	tl.interrupt(takeover, "Copied while running", func() {})
	await(tl.Laptop, "it ends alone", "shoal ps -a | grep 'Exited (0).*shoal-takeover-lead'")
	tl.checkRunsIn("shoal", "docker1")
	tl.Run(takeover, "has ended without its client", "Taken over already")

	tl.interrupt(undo, "Stopped in Shoal", halt)
	tl.Run(undo, "Back in Docker")
	tl.checkRunsIn("docker1", "shoal")

	tl.interrupt(takeover, "Copied while running", func() { tl.Check(tl.KillDocker(ctx, 1)) })
	tl.Check(tl.StartDocker(ctx, 1))
	tl.Run(takeover+" || "+takeover, "To go back")
	tl.checkRunsIn("shoal", "docker1")
	tl.Run(undo)

	// A fake machine has no disk to boot from again, so its programs die instead.
	tl.interrupt(takeover, "Stopped in Docker", func() {
		pid := tl.Run("shoal inspect -f '{{.State.Pid}}' shoal-takeover-lead")
		tl.Check(tl.KillDaemon(ctx, 1))
		tl.OnMachine(1, "kill -KILL "+pid)
		tl.Check(tl.KillDocker(ctx, 1))
	})
	tl.OnMachine(1, "systemctl restart shoal")
	tl.Check(tl.StartDocker(ctx, 1))
	await(tl.Laptop, "the same command goes on", takeover)
	tl.checkRunsIn("shoal", "docker1")
}
