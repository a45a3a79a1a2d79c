package deploy_test

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

const keysProject = `name: keys
x-base: &base
  init: true
  deploy:
    update_config: {monitor: 1ms}
    labels: {shoal.ready.port: "false"} # web listens in the registry's image, and not in its build
services:
  web:
    <<: *base
    image: hello:${TAG:-1}
    build: ./web
  tool:
    <<: *base
    build: ./tool
    user: "1000"
    tmpfs: [/cache, "/logs:mode=1777"]
    volumes: ["conf:/conf:ro", "archive:/archive"]
  monitor:
    <<: *base
    image: busybox
    deploy: {update_config: {monitor: 1ms}, placement: {constraints: [node.hostname == node1]}}
    command: httpd -f -h /etc
    stop_signal: KILL
    network_mode: bridge
    pid: host
    ipc: host
    runtime: runc
    cpu_shares: 2
    ports: ["8080:80"]
    cpuset: "0"
    cpu_quota: 150000
    cpu_period: 200000
    device_cgroup_rules: ["c 1:11 w"]
jobs:
  greet: {image: busybox, command: echo the job ran, triggers: {manual: true}}
volumes:
  conf: {driver_opts: {type: none, o: bind, device: ./conf}}
  archive: {external: true}
`

// TestComposeKeys runs the keys whose meaning depends on a registry, a builder, the runtime or another node.
func TestComposeKeys(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)

	dir := t.TempDir()
	write := func(name, text string) {
		tl.Check(os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		tl.Check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	command := []string{"compose", "-f", filepath.Join(dir, "compose.yaml")}
	compose := func(want, args string) {
		t.Helper()
		if out := tl.CLI(1, append(command, strings.Fields(args)...)...); !strings.Contains(out, want) {
			t.Errorf("compose %s: got %s, want %q", args, out, want)
		}
	}

	var listener net.Listener
	tl.Check(lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		listener, err = net.Listen("tcp", lab.ClientAddr+":0")
		return err
	}))
	defer listener.Close()
	go func() { _ = http.Serve(listener, http.FileServer(http.Dir(dir))) }() // ends with the listener

	const sleeper = "FROM busybox\nCMD [\"sleep\", \"1d\"]\n"
	write("compose.yaml", keysProject)
	write("web/Dockerfile", sleeper)
	write("tool/Dockerfile", sleeper+fmt.Sprintf("RUN mkdir /logs\nADD --chmod=644 http://%s/v /v\n", listener.Addr()))
	write("v", "version-1")
	write("conf/app.ini", "from the folder")

	tl.CLI(1, "swarm", "update", "--allow-privileged")
	tl.WantRefusal(1, []string{`external volume "archive" not found`}, append(command, "up", "-d")...)
	tl.CLI(2, "volume", "create", "archive")
	tl.CLI(2, "run", "--rm", "-v", "archive:/archive", "busybox", "touch", "/archive/old")
	compose("External volume archive is on node2", "up -d")
	compose("old", "exec tool ls /archive")
	compose("from the folder", "exec tool cat /conf/app.ini")

	checkRunOptions(t, tl, command)
	compose("the job ran", "run greet")

	compose("1777\n1777", "exec tool stat -c %a /cache /logs")
	compose("", "exec -u 0 tool touch /kept")
	compose("", "restart tool")
	compose("1777\n1777\n644", "exec tool stat -c %a /cache /logs /kept")

	compose("Nothing has changed", "up -d")
	write("v", "version-2.0")
	compose("is live", "up -d")
	compose("version-2.0", "exec tool cat /v")

	write(".env", "TAG=2")
	compose("Nothing has changed", "up -d")
	compose("web: the next 'up' deploys hello:2@", "pull")
	compose("runs the registry's hello:2", "up -d")
	compose("Nothing has changed", "up -d web")
	compose("hello", "images web")

	write("web/Dockerfile", sleeper+"ENV A=1\n")
	compose("its build context has changed", "up -d web")
	compose("swarm.alt/keys/web", "images web")
	compose("runs the registry's hello:2", "up -d --pull always web")
	compose("image: new build", "up -d --build web")
	compose("runs the registry's hello:2", "up -d --build=false web")
	compose("hello", "images web")
}

// checkRunOptions looks at the kernel's settings from inside the service monitor.
func checkRunOptions(t *testing.T, tl *e2e.TestLab, compose []string) {
	const script = `cd /sys/fs/cgroup
		echo shares $(cat cpu/cpu.shares 2>/dev/null || echo $(($(cat cpu.weight) * 2)))
		echo quota $(cat cpu.max cpu/cpu.cfs_quota_us cpu/cpu.cfs_period_us 2>/dev/null)
		grep Cpus_allowed_list /proc/self/status
		echo networks $(ls /sys/class/net)
		mknod /dev/rule c 1 11 && : >/dev/rule && echo opened the device
		readlink /proc/self/ns/ipc
		ps`
	hostIPC := strings.TrimSpace(tl.CLI(1, "run", "--rm", "--ipc=host", "busybox", "readlink", "/proc/self/ns/ipc"))
	got := tl.CLI(1, append(compose, "exec", "monitor", "sh", "-c", script)...)
	for _, want := range []string{
		"shares 2\n", "quota 150000 200000", "list:\t0\n", "networks eth0 lo", "opened the device", hostIPC, "shoald",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %q", got, want)
		}
	}

	tl.WantRefusal(1, []string{"unknown or invalid runtime name: nvidia"}, "service", "create",
		"--restart-condition=none",
		"--container-label=shoal.runtime=nvidia", "busybox", "true")
}
