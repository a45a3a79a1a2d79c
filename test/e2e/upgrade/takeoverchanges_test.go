package upgrade_test

import (
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestTakeoverChangesNothingUnsaid has its containers on node2, whose ports node1 tries.
func TestTakeoverChangesNothingUnsaid(t *testing.T) {
	tl := &takeoverLab{Laptop: e2e.NewLabWith(t, lab.Options{Nodes: 2, Off: true}).BootWithDocker(2, 1)}
	tl.Run("shoal up root@198.18.0.1 root@198.18.0.2")

	tl.checkPlanOfAContainer()
	tl.checkServicesThereAndBack()
	tl.checkDamagedData()
	tl.checkOpenedPort()
	tl.checkDockersSettings()
}

const runInDocker = "docker2 run -d --stop-signal KILL --name "

// takeOver runs the command, and looks for phrases however their lines are broken.
func (tl *takeoverLab) takeOver(code int, args string, phrases ...string) {
	tl.T.Helper()
	out := strings.Join(strings.Fields(tl.Expect(code, "shoal takeover --yes "+args)), " ")
	for _, phrase := range phrases {
		if !strings.Contains(out, phrase) {
			tl.T.Errorf("the output lacks %q", phrase)
		}
	}
}

func (tl *takeoverLab) checkPlanOfAContainer() {
	tl.Run(runInDocker + "server --network host busybox httpd -f -p 172.17.0.1:5000 && " +
		runInDocker + "web -p 8095:80 -p 8095:80/udp --add-host me:host-gateway busybox " +
		"sh -c 'echo 1 >/tmp/a.pid; httpd -f' && echo a >app.conf && docker2 cp app.conf web:/tmp/app.conf")
	tl.WaitPortState(tl.Host(2).Addr6, "8095", true)
	tl.takeOver(1, "--container web", "LOSS: stops answering IPv6 clients on 8095/tcp, 8095/udp",
		"no longer 172.17.0.1, the only address of 5000/tcp", "created anew: /tmp/app.conf On the machines")

	tl.Run("docker1 service create -qd --name mesh --replicas 0 -p 8094:80 hello:1")
	tl.takeOver(0, "--dry-run mesh", "is published over IPv6 too, on 8094/tcp")
	tl.OnMachine(2, "iptables -I DOCKER-USER -i eth0 ! -s 198.18.0.77 -p tcp -m conntrack --ctorigdstport 8094 -j DROP")
	tl.takeOver(1, "mesh", "RISK: may be open to all IPv6 clients on 8094/tcp")

	// The plan's advice helps.
	tl.OnMachine(2, `sed -i '1s/{/{"ipv6": true, "host-gateway-ip": "172.17.0.1",/' /etc/shoal/daemon.json &&
		systemctl restart shoal`)
	tl.Run("docker2 exec web rm /tmp/app.conf")
	await(tl.Laptop, "node2 is back", "shoal --node node2 ps")
	tl.takeOver(0, "--container web")
	tl.WaitPortState(tl.Host(2).Addr6, "8095", true)
	tl.Run("shoal --node node2 exec web timeout 5 wget -qO- me:5000/etc/passwd", "root")
}

func (tl *takeoverLab) checkServicesThereAndBack() {
	const create = "docker1 service create -qd --endpoint-mode dnsrr --stop-signal KILL " +
		"--constraint node.hostname==node2 -l com.docker.stack.namespace=s --name "
	tl.Run("echo one | docker1 secret create pw - && " +
		create + "exporter --network host busybox httpd -f -p 9100 && " +
		create + "bridged --network bridge busybox sleep 1000 && " +
		create + "app --secret pw --mount target=/data -p mode=host,published=8093,target=80 busybox httpd -f")
	await(tl.Laptop, "they run", "test $(docker1 service ls | grep -c 1/1) = 3")
	tl.Run("shoal swarm import --dry-run --filter name=exporter unix://" + tl.Host(1).DockerSocket())

	tl.takeOver(0, "s")
	tl.WaitPortState(tl.Host(2).Addr, "9100", true)
	tl.WaitPortState(tl.Host(2).Addr6, "8093", true)

	tl.Run("echo two | shoal secret rotate pw -")
	await(tl.Laptop, "app has it", "shoal exec app.1 sh -c 'grep two /run/secrets/pw && echo a >/data/upload'")
	tl.takeOver(1, "--undo s", "LOSS: loses an anonymous volume", "RISK: has had a new secret for pw")
	tl.takeOver(0, "--undo --force s")
}

// checkDamagedData has containers that harm their volumes where /var/lib/docker is Shoal's data.
func (tl *takeoverLab) checkDamagedData() {
	tl.OnMachine(2, "touch /var/lib/docker/mark")
	for name, harm := range map[string]string{"empties": "rm /v/rows", "damages": "echo bad >/v/rows"} {
		tl.Run(runInDocker + name + " -v " + name + ":/v -v /var/lib/docker:/root:ro busybox " +
			"sh -c 'ls /root/mark && exec sleep 1000; " + harm + "' && " +
			"docker2 exec " + name + " sh -c 'echo good >/v/rows'")
	}

	tl.takeOver(1, "--timeout 8s --force --container empties", "RISK: is empty in Shoal", "--discard-changes")
	tl.takeOver(0, "--undo --discard-changes --container empties")
	tl.Run("docker2 exec empties cat /v/rows", "good")

	tl.takeOver(1, "--timeout 8s --container damages", "Kept in Docker on node2: damages.before")
	tl.Run(`docker2 run --rm -v damages.before:/from -v damages:/to busybox \
		sh -c 'ls -A /from | grep -q . && rm -rf /to/* /to/.[!.]* && cp -a /from/. /to' &&
		docker2 exec damages cat /v/rows`, "good")
}

// checkOpenedPort has a rule that no plan finds.
func (tl *takeoverLab) checkOpenedPort() {
	tl.Run(runInDocker + "admin -p 0.0.0.0:8096:81 busybox httpd -f -p 81")
	tl.OnMachine(2, "iptables -I FORWARD -o docker0 -p tcp --dport 81 -j DROP")
	tl.takeOver(1, "--container admin", "port 8096 of node2 is open in Shoal", "Docker runs admin again")
	tl.WaitPortState(tl.Host(2).Addr, "8096", false)
}

func (tl *takeoverLab) checkDockersSettings() {
	tl.Check(tl.StopDocker(tl.T.Context(), 2))
	tl.Check(tl.StartDockerWith(tl.T.Context(), 2, "--ip", "127.0.0.1", "--mtu=1400"))
	tl.addDockerSetting(2, "icc", false)
	tl.addDockerSetting(2, "unheard-of", 1)
	tl.Run(runInDocker + "db -p 8097:80 hello:1")

	tl.takeOver(1, "--container db", `RISK: Docker's "ip"`, `RISK: Docker's "icc"`, "unheard-of and --mtu")
	tl.takeOver(0, "--force --container db")
	tl.Run("shoal --node node2 port db", "127.0.0.1:8097")
	tl.WaitPortState(tl.Host(2).Addr, "8097", false)
}
