package volume_test

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

const idleService = `
x-idle: &idle
  image: busybox
  init: true
  command: sleep 9999
  deploy: &quick {update_config: {monitor: 100ms}, restart_policy: {delay: 1ms}}
`

// nodeOf returns the node of the only task of one of the stack's services.
func nodeOf(f e2e.Folder, service string) string {
	return f.CLI(1, "service", "ps", "-f", "desired-state=running", "--format", "{{.Node}}", "shop_"+service)
}

// waitFrom waits until a script prints want in the first task of a service.
func waitFrom(f e2e.Folder, service, want, script string) {
	f.T.Helper()
	f.WaitOutput(1, want, "exec", "shop_"+service+".1", "sh", "-c", script)
}

func wantText(f e2e.Folder, got string, parts ...string) {
	f.T.Helper()
	f.T.Log(got)
	for _, want := range parts {
		if !strings.Contains(strings.Join(strings.Fields(got), " "), want) {
			f.T.Errorf("got the text above, want %q in it", want)
		}
	}
}

func TestSharedNamespacesAndVolumes(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)

	const file = idleService + `
services:
  vpn:
    <<: *idle
    environment: {V: "%d {{ .Word }}"}
    volumes: [/state]
    tmpfs: ["/run:exec,uid=33"]
    networks: {default: {ipv4_address: 10.77.0.5}}
  app:
    <<: *idle
    network_mode: "service:vpn"
    command: httpd -f -h /etc
    pre_start: [{command: [sh, -c, "ip addr | grep 10.77.0.5"]}]
  debug: {<<: *idle, pid: "service:vpn", volumes_from: ["vpn:ro"], stop_signal: KILL}
  client: *idle
networks:
  default: {ipam: {config: [{subnet: 10.77.0.0/24}]}}
`
	f := tl.NewFolder()
	wantText(f, f.Deploy(fmt.Sprintf(file, 1)), "runs on one node with vpn")
	waitFrom(f, "vpn", "1 {{ .Word }} 33",
		"echo row >/state/f; cp /bin/busybox /run/echo; /run/echo $V $(stat -c %u /run)")

	last := ""
	check := func() {
		t.Helper()
		tl.WaitFor(time.Minute, "app in the network of a new task of vpn", func(ctx context.Context) error {
			// The host name stays, and the kernel reuses the numbers of namespaces, so only the start time is new.
			started, err := tl.Shoal(ctx, 1, "exec", "shop_vpn.1", "awk", "{print $22}", "/proc/1/stat")
			if err != nil || started == last {
				return fmt.Errorf("got the start time %q and the error %v, want another than %q", started, err, last)
			}

			const script = "hostname; readlink /proc/self/ns/net"
			got, _ := tl.Shoal(ctx, 1, "exec", "shop_app.1", "sh", "-c", script)
			want, err := tl.Shoal(ctx, 1, "exec", "shop_vpn.1", "sh", "-c", script)
			if err != nil || got != want {
				return fmt.Errorf("got %q and the error %v, want %q", got, err, want)
			}

			last = started
			return nil
		})

		waitFrom(f, "client", "ok", "nc -w 2 10.77.0.5 80 -e true && nc -w 2 shop-vpn-1 80 -e true && echo ok")
		waitFrom(f, "app", "ok", "nslookup -type=a client. >/dev/null && echo ok")
		waitFrom(f, "debug", "row 2", "touch /state/f 2>/dev/null || echo $(cat /state/f) $(pidof sleep | wc -w)")
	}
	check()

	_, _ = tl.TryCLI(1, "exec", "shop_vpn.1", "killall", "-9", "sleep") // the exec may die with its container
	check()
	f.Deploy(fmt.Sprintf(file, 2))
	check()

	tl.CLI(1, "node", "update", "--availability", "drain", nodeOf(f, "vpn"))
	check()

	tl.CLI(1, "service", "scale", "-d", "shop_vpn=0")
	tl.WaitOutput(1, "0/1", "service", "ls", "-f", "name=shop_app", "--format", "{{.Replicas}}")
	f.Deploy(fmt.Sprintf(file, 3), "app")
	check()
}

func TestServicesStayWithTheirHostFolder(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)

	f, data := tl.NewFolder(), filepath.Join(t.TempDir(), "new")
	file := idleService + fmt.Sprintf(`
services:
  writer: {<<: *idle, volumes: ["%s:/data"]}
  reader: {<<: *idle, volumes: ["%[1]s/sub:/data:ro"]}
  a: {<<: *idle, volumes: [aa:/a]}
  b: {<<: *idle, volumes: [bb:/b]}
  many: {<<: *idle, volumes: [0many:/m], deploy: {<<: *quick, replicas: 3}}
  both: {<<: *idle, volumes: [aa:/a, bb:/b, 0many:/m], depends_on: [a, b, many]}
volumes: {aa: {}, bb: {}, 0many: {}}
`, data)
	wantText(f, f.Deploy(file), "uses a folder of its node")
	if tasks := tl.CLI(1, "stack", "ps", "shop"); strings.Contains(tasks, "Shutdown") {
		t.Errorf("want no task stopped in a first deploy, got:\n%s", tasks)
	}

	home := nodeOf(f, "writer")
	wantText(f, nodeOf(f, "reader"), home)
	wantText(f, tl.CLI(1, "node", "update", "--dry-run", "--availability", "drain", home), "write to a folder of")

	m := e2e.MixedSwarm{TestLab: tl}
	out, err := m.TryClient(filepath.Join(tl.Root, "bin"), 1, "node", "update", "--availability", "drain", home)
	tl.Check(err)
	wantText(f, out, "will wait for a folder of")
	tl.WaitOutput(1, "0/1", "service", "ls", "-f", "name=shop_writer", "--format", "{{.Replicas}}")

	reason := tl.CLI(1, "service", "ps", "--no-trunc", "shop_writer")
	wantText(f, reason, "copy that yourself")

	_, advice, _ := strings.Cut(reason, "shoal volume move ")
	nodes := strings.Fields(tl.CLI(1, "node", "ls", "--format", "{{.Hostname}}"))
	other := nodes[(slices.Index(nodes, home)+1)%len(nodes)]
	tl.CLI(1, "volume", "move", strings.Fields(advice)[0], other)
	waitFrom(f, "writer", "sub", "ls /data")
}
