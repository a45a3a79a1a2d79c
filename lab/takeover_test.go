package lab_test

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
)

//go:embed testdata/takeover.yaml
var takeoverStack []byte

// takeoverLab is two machines on which Docker runs the stack shop, beside Shoal.
type takeoverLab struct {
	laptop
	// counted is the highest number that shop_db has served.
	counted int
}

// bootWithoutIPv6 is bootWithDocker for machines that have no IPv6 clients to lose.
func (tl *testLab) bootWithoutIPv6(count, managers int) laptop {
	lt := tl.bootWithDocker(count, managers)
	for n := 1; n <= count; n++ {
		lt.onMachine(n, "ip -6 addr flush dev eth0 scope global")
	}

	return lt
}

func newTakeoverLab(t *testing.T) *takeoverLab {
	lt := newTestLabWith(t, lab.Options{Nodes: 2, Off: true}).bootWithoutIPv6(2, 1)
	lt.writeFile("shop/compose.yaml", takeoverStack)
	lt.writeFile("shop/note", []byte("note"))
	lt.run("docker1 node update --label-add disk=big node2 && docker1 stack deploy -c shop/compose.yaml shop")
	lt.run("shoal up root@198.18.0.1 root@198.18.0.2")

	tl := &takeoverLab{laptop: lt}
	tl.checkRunsIn("docker1", "shoal")
	return tl
}

// checkRunsIn fails unless one client's swarm alone runs shop, with every number that has ever been served.
func (tl *takeoverLab) checkRunsIn(client, other string) {
	tl.t.Helper()
	const count = " service ls --format '{{.Name}} {{.Replicas}}' | grep -c '^shop_[a-z]* [12]/')"
	tl.await("shop runs in "+client, "test $("+client+count+" = 2 && curl -fsm5 198.18.0.2:8080/count >count")
	tl.run("test $(" + other + count + " = 0")

	counted, err := strconv.Atoi(tl.run("seq $(wc -l <count) | cmp - count && tail -n1 count"))
	if err != nil || counted <= tl.counted {
		tl.t.Fatalf("shop_db has counted to %d, want more than %d: %v", counted, tl.counted, err)
	}

	tl.counted = counted
}

// interrupt starts a command, calls do once it has printed a line with the words, and kills the client.
func (tl *takeoverLab) interrupt(command, words string, do func()) {
	tl.t.Helper()
	cmd := tl.command(tl.t.Context(), "exec "+command+" 2>&1")
	out, err := cmd.StdoutPipe()
	tl.check(err)
	tl.check(cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()

	for lines := bufio.NewScanner(out); lines.Scan(); {
		tl.t.Log(lines.Text())
		if strings.Contains(lines.Text(), words) {
			do()
			return
		}
	}

	tl.t.Fatalf("%s has ended without printing %q", command, words)
}

// TestTakeover moves a stack from a real Docker swarm to Shoal and back, and lets a move fail.
func TestTakeover(t *testing.T) {
	tl := newTakeoverLab(t)
	tl.addDockerSetting(1, "log-opts", map[string]string{"max-size": "7m"}) // needs a restart of the leading node
	tl.run("shoal takeover --dry-run shop", "shop_data", "stays on node2, for port 8080", "log-opts")
	tl.run("test -z \"$(shoal ps -aq; shoal image ls -q; shoal secret ls -q; shoal config ls -q)\"")
	tl.expect(1, "shoal takeover shop", "add --yes")
	tl.expect(1, "shoal takeover --undo shop", "nothing to undo")

	tl.run("shoal takeover --yes shop", "Running in Shoal", "To go back: shoal takeover --undo shop", "switch it off")
	tl.checkRunsIn("shoal", "docker1")
	tl.onMachine(1, "cat /etc/shoal/daemon.json", `"docker-paths": "shoal"`, `"max-size": "7m"`)
	tl.run("shoal takeover --yes shop", "Taken over already")

	const listTasks = "shoal service ps -q -f _up-to-date=true -f desired-state=running shop_db shop_web | sort"
	before := tl.run(listTasks)
	if after := tl.run("shoal stack deploy -d -c shop/compose.yaml shop >deployed && " + listTasks); after != before {
		t.Errorf("after a deploy, the tasks are %q, want %q", after, before)
	}

	tl.run("shoal takeover --undo --yes shop", "Back in Docker")
	tl.checkRunsIn("docker1", "shoal")
	tl.run("! docker1 service inspect -f '{{json .Spec}}' shop_db shop_web | grep 'takeover\\|node.id'")

	// It runs only on a node with Docker's ID.
	tl.run(`docker1 service create -q --name picky --endpoint-mode dnsrr --network shop_default --stop-signal KILL \
		-e 'NODE={{.Node.ID}}' busybox sh -c "echo '$(docker1 node ls -q)' | grep \$NODE && sleep 1000"`)
	tl.expect(1, "shoal takeover --yes --timeout 20s shop", "picky runs 0 of 1", "Going back to Docker")
	tl.checkRunsIn("docker1", "shoal")
	tl.run("test -z \"$(shoal service ls -q; shoal config ls -qf label=shoal.takeover)\"")
}

func (tl *takeoverLab) addDockerSetting(n int, key string, value any) {
	path := filepath.Join(tl.Host(n).Dir, "dockerd.json")
	data, err := os.ReadFile(path)
	tl.check(err)

	var settings map[string]any
	tl.check(json.Unmarshal(data, &settings))
	settings[key] = value
	data, err = json.Marshal(settings)
	tl.check(err)
	tl.check(os.WriteFile(path, data, 0o644))
}

// TestTakeoverOfEverything moves two groups, of which one has replicas with their own data, and a job. Its undo meets a
// second copy, which a CI has deployed to Docker.
func TestTakeoverOfEverything(t *testing.T) {
	tl := newTakeoverLab(t)
	const create = "docker1 service create -q --endpoint-mode dnsrr --stop-signal KILL "
	tl.run(create + "--name job --mode replicated-job busybox true")
	tl.run(create + `--name pair --constraint node.hostname==node2 --mount 'source=v{{.Task.Slot}},target=/v' \
		busybox sh -c 'echo >>/v/starts; sleep 1000' &&
		docker1 service update -q --constraint-rm node.hostname==node2 --replicas 2 pair`)
	const checkStarts = `test $(CLIENT2 exec $(CLIENT2 ps -qf name=pair.1) cat /v/starts | wc -l) = STARTS &&
		test $(CLIENT1 exec $(CLIENT1 ps -qf name=pair.2) cat /v/starts | wc -l) = STARTS`

	tl.run("shoal takeover --yes", "left to your next deploy", "Moving pair", "switch it off")
	tl.checkRunsIn("shoal", "docker1")
	tl.run(strings.NewReplacer("CLIENT", "shoal --node node", "STARTS", "2").Replace(checkStarts))

	tl.run("docker1 service scale -d shop_db=1")
	tl.await("the second copy is seen", "shoal takeover shop 2>&1 | grep 'but shop_db runs in Docker'")
	tl.expect(1, "shoal takeover --undo --yes", "RISK", "add --force")
	tl.run("shoal takeover --undo --yes --force")
	tl.checkRunsIn("docker1", "shoal")
	tl.run(strings.NewReplacer("CLIENT", "docker", "STARTS", "3").Replace(checkStarts))
}

// TestTakeoverSurvivesKills kills the client, the leading container and its node, and dockerd, each at another step.
// The tests of package takeover cover all steps.
func TestTakeoverSurvivesKills(t *testing.T) {
	tl, ctx := newTakeoverLab(t), t.Context()
	const takeover, undo = "shoal takeover --yes shop", "shoal takeover --undo --yes shop"
	halt := func() { tl.run("shoal kill shoal-takeover-lead") }

	tl.interrupt(takeover, "Copied while running", func() {})
	tl.await("it ends alone", "shoal ps -a | grep 'Exited (0).*shoal-takeover-lead'")
	tl.checkRunsIn("shoal", "docker1")
	tl.run(takeover, "has ended without its client", "Taken over already")

	tl.interrupt(undo, "Stopped in Shoal", halt)
	tl.run(undo, "Back in Docker")
	tl.checkRunsIn("docker1", "shoal")

	tl.interrupt(takeover, "Copied while running", func() { tl.check(tl.KillDocker(ctx, 1)) })
	tl.check(tl.StartDocker(ctx, 1))
	tl.run(takeover+" || "+takeover, "To go back")
	tl.checkRunsIn("shoal", "docker1")
	tl.run(undo)

	// A fake machine has no disk to boot from again, so its programs die instead.
	tl.interrupt(takeover, "Stopped in Docker", func() {
		pid := tl.run("shoal inspect -f '{{.State.Pid}}' shoal-takeover-lead")
		tl.check(tl.KillDaemon(ctx, 1))
		tl.onMachine(1, "kill -KILL "+pid)
		tl.check(tl.KillDocker(ctx, 1))
	})
	tl.onMachine(1, "systemctl restart shoal")
	tl.check(tl.StartDocker(ctx, 1))
	tl.await("the same command goes on", takeover)
	tl.checkRunsIn("shoal", "docker1")
}
