package upgrade_test

import (
	"context"
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

//go:embed testdata/beside.yaml
var besideStack []byte

// await runs a script until it succeeds.
func await(lt e2e.Laptop, what, script string) {
	lt.T.Helper()
	lt.WaitFor(90*time.Second, what, func(ctx context.Context) error {
		if out, err := lt.ShellCommand(ctx, script).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", script, err, out)
		}

		return nil
	})
}

// Scripts that succeed if traffic crosses between the machines on an overlay, and reaches a published port.
const (
	dockerWorks = "docker1 exec probe timeout 5 wget -qO- http://web && curl -fsm5 198.18.0.2:8080"
	shoalWorks  = "curl -fsm5 198.18.0.1:8081 && shoal exec probe timeout 5 wget -qO- http://web"
)

// TestBesideDocker installs Shoal on the machines of a real Docker swarm, imports from that, and uninstalls it.
func TestBesideDocker(t *testing.T) {
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 2, Off: true}).BootWithDocker(2, 1)
	const workload = `PROGRAM network create -d overlay --attachable --subnet 10.0.9.0/24 net &&
		PROGRAM service create -qd --name web --network net --constraint node.hostname==node2 PORT hello:1 &&
		PROGRAM run -d --name probe --restart always --stop-timeout 0 --network net busybox sleep 1000`
	deploy := func(program, port string) {
		lt.Run(strings.NewReplacer("PROGRAM", program, "PORT", port).Replace(workload))
	}

	deploy("docker1", "--endpoint-mode dnsrr -p mode=host,published=8080,target=80")
	await(lt, "Docker works", dockerWorks)
	lt.OnMachine(1, "iptables -S FORWARD", "-P FORWARD DROP")

	out := lt.Run("shoal up root@198.18.0.2 root@198.18.0.1", "Open 2378/tcp, 7947/tcp and 7947/udp between",
		"created the swarm at 198.18.0.1", "joined as a worker")
	if strings.Contains(out, "chain FORWARD") || strings.Contains(out, "7946") {
		t.Errorf("up warns of what it has avoided:\n%s", out)
	}

	lt.Run("shoal up root@198.18.0.2 root@198.18.0.1", "already a manager")
	checkDockersVNI(lt)
	deploy("shoal", "-p 8081:80")
	await(lt, "both work", shoalWorks+" && "+dockerWorks)
	lt.Run("shoal doctor")

	checkDockersPorts(lt)
	checkDockerPaths(lt)
	checkImportFromDocker(lt)
	checkRestartsBesideDocker(lt)

	lt.OnMachine(2, "shoal uninstall --force --purge --yes")
	lt.OnMachine(1, "shoal uninstall --force --purge --yes\n! nft list ruleset | grep shoal")
	lt.Run(dockerWorks)
}

func checkDockersPorts(lt e2e.Laptop) {
	const refusal = "port '8080' is already in use on node node2 by Docker's process docker-proxy"
	const inHostMode = "shoal service create -qd --name host -p mode=host,published=8080,target=80 "
	lt.Expect(1, "shoal service create -qd -p 8080:80 hello:1", refusal)
	lt.Expect(1, "shoal service update -qd --publish-add 8080:80 web", refusal)
	lt.Expect(1, "shoal service create -qd -p 7946:80/udp hello:1", "on node node1 by Docker's process dockerd")
	lt.Expect(1, inHostMode+"hello:1", refusal)
	lt.Run(inHostMode + "--constraint node.hostname==node1 hello:1 && shoal service rm host")

	lt.Run(`docker2 run -d --name late --stop-timeout 0 -p 8081:80 hello:1 &&
		shoal service update -qd --label-add keeps=port web && docker2 rm -f late`)
}

// checkDockersVNI gives the VNI of Docker's ingress network to Shoal's, as a swarm of 0.2.0 has it, and follows the
// remedy. Then it gives it to another network.
func checkDockersVNI(lt e2e.Laptop) {
	const create = "shoal network create -d overlay -o com.docker.network.driver.overlay.vxlanid_list=4096 "
	lt.Run("yes | shoal network rm ingress && " + create + "--ingress --subnet 10.255.0.0/16 ingress")
	await(lt, "doctor fails", "shoal doctor | grep 'vni.*failure.*4096.*the ingress network'")
	remedy := regexp.MustCompile(`shoal network rm ingress.*`).FindString(lt.Expect(1, "shoal doctor"))
	lt.Run("yes | " + remedy)
	await(lt, "doctor passes", "shoal doctor")

	lt.Run(create + "--subnet 10.99.0.0/24 clash && " +
		"shoal service create -qd --name clash --network clash --mode global hello:1")
	await(lt, "doctor fails", "shoal doctor | grep 'vni.*failure.*4096.*network clash'")
	lt.Run("shoal service rm clash")
	await(lt, "doctor passes", "shoal doctor")
}

func checkDockerPaths(lt e2e.Laptop) {
	const boundID = `shoal run --rm -v /var/run/docker.sock:/s busybox stat -c %i /s`
	lt.OnMachine(1, `test $(`+boundID+`) = $(stat -c %i /run/docker.sock)
		sed -i '1a "docker-paths": "shoal",' /etc/shoal/daemon.json
		systemctl reload shoal`)
	await(lt, "the bind gets Shoal's socket",
		`test $(`+boundID+`) = $(ssh root@198.18.0.1 stat -c %i /run/shoal/tools.sock)`)
}

func checkImportFromDocker(lt e2e.Laptop) {
	lt.WriteFile("shop/compose.yaml", besideStack)
	lt.WriteFile("shop/note", []byte("note"))
	lt.WriteFile("secrets/shop_note", []byte("note"))
	lt.Run(`docker1 stack deploy -c shop/compose.yaml shop && docker1 service create -qd --name shop_job \
		-l com.docker.stack.namespace=shop --endpoint-mode dnsrr --mode replicated-job busybox true`)
	await(lt, "two have ended in Docker", "test $(docker1 stack ps shop | grep -c ' Complete [0-9a-zA-Z ]* ago') = 2")

	lt.Run("shoal swarm import --secrets secrets --filter label=com.docker.stack.namespace=shop unix://"+
		lt.Host(1).DockerSocket(), "would run again: shop_job", "get 0 replicas: shop_once")
	await(lt, "the others run", "test $(shoal stack ps shop | grep -c 'Running .*Running') = 2")

	// A new task is created with the service's update, and an outdated one is not listed.
	listTasks := func() []string {
		const list = "shoal service ps -q -f _up-to-date=true -f desired-state=running shop_plain shop_full"
		return slices.Sorted(slices.Values(strings.Fields(lt.Run(list))))
	}

	before, socket := listTasks(), " -H unix://"+lt.Host(1).Socket
	for _, command := range []string{
		"shoal stack deploy -d -c shop/compose.yaml shop",
		"$ROOT/bin/clients/docker" + socket + " stack deploy -d -c shop/compose.yaml shop",
		"$ROOT/bin/docker/usr/bin/docker" + socket + " stack deploy -c shop/compose.yaml shop",
		"shoal service update -q --constraint-rm node.role==manager shop_full",
	} {
		lt.Run(command)
		if after := listTasks(); len(after) != 2 || !slices.Equal(after, before) {
			lt.T.Fatalf("after %s, the tasks are %v, want %v", command, after, before)
		}
	}

	lt.Run("shoal stack rm shop && docker1 stack rm shop")
}

// checkRestartsBesideDocker restarts each kind of daemon, while the other's traffic must pass at every try.
func checkRestartsBesideDocker(lt e2e.Laptop) {
	whilePassing := func(script string, do func()) {
		ctx, cancel := context.WithCancel(lt.T.Context())
		defer cancel()

		done := make(chan struct{})
		go func() {
			defer close(done)
			for ctx.Err() == nil {
				if out, err := lt.ShellCommand(lt.T.Context(), script).CombinedOutput(); err != nil &&
					ctx.Err() == nil {
					lt.T.Errorf("%s: %v\n%s", script, err, out)
					return
				}
			}
		}()

		do()
		cancel()
		<-done
	}

	whilePassing(dockerWorks, func() {
		for n := 1; n <= 2; n++ {
			lt.OnMachine(n, "systemctl restart shoal")
		}

		await(lt, "Shoal works again", shoalWorks)
	})
	whilePassing(shoalWorks, func() {
		for n := 1; n <= 2; n++ {
			lt.Check(lt.StopDocker(lt.T.Context(), n))
			lt.Check(lt.StartDocker(lt.T.Context(), n))
		}

		await(lt, "Docker works again", dockerWorks)
	})
}
