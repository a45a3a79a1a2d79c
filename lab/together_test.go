package lab_test

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const idleService = `
x-idle: &idle
  image: busybox
  init: true
  command: sleep 9999
  deploy: &quick {update_config: {monitor: 100ms}, restart_policy: {delay: 1ms}}
`

// nodeOf returns the node of the only task of one of the stack's services.
func (f folder) nodeOf(service string) string {
	return f.shoal(1, "service", "ps", "-f", "desired-state=running", "--format", "{{.Node}}", "shop_"+service)
}

// waitFrom waits until a script prints want in the first task of a service.
func (f folder) waitFrom(service, want, script string) {
	f.t.Helper()
	f.waitOutput(1, want, "exec", "shop_"+service+".1", "sh", "-c", script)
}

func (f folder) wantText(got string, parts ...string) {
	f.t.Helper()
	f.t.Log(got)
	for _, want := range parts {
		if !strings.Contains(strings.Join(strings.Fields(got), " "), want) {
			f.t.Errorf("got the text above, want %q in it", want)
		}
	}
}

func TestSharedNamespacesAndVolumes(t *testing.T) {
	tl := newTestLab(t, 3)
	tl.createSwarm(3, 1)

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
	f := tl.newFolder()
	f.wantText(f.deploy(fmt.Sprintf(file, 1)), "runs on one node with vpn")
	f.waitFrom("vpn", "1 {{ .Word }} 33", "echo row >/state/f; cp /bin/busybox /run/echo; /run/echo $V $(stat -c %u /run)")

	last := ""
	check := func() {
		t.Helper()
		tl.waitFor(time.Minute, "app in the network of a new task of vpn", func(ctx context.Context) error {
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

		f.waitFrom("client", "ok", "nc -w 2 10.77.0.5 80 -e true && nc -w 2 shop-vpn-1 80 -e true && echo ok")
		f.waitFrom("app", "ok", "nslookup -type=a client. >/dev/null && echo ok")
		f.waitFrom("debug", "row 2", "touch /state/f 2>/dev/null || echo $(cat /state/f) $(pidof sleep | wc -w)")
	}
	check()

	_, _ = tl.tryShoal(1, "exec", "shop_vpn.1", "killall", "-9", "sleep") // the exec may die with its container
	check()
	f.deploy(fmt.Sprintf(file, 2))
	check()

	tl.shoal(1, "node", "update", "--availability", "drain", f.nodeOf("vpn"))
	check()

	tl.shoal(1, "service", "scale", "-d", "shop_vpn=0")
	tl.waitOutput(1, "0/1", "service", "ls", "-f", "name=shop_app", "--format", "{{.Replicas}}")
	f.deploy(fmt.Sprintf(file, 3), "app")
	check()
}

func TestServicesStayWithTheirHostFolder(t *testing.T) {
	tl := newTestLab(t, 3)
	tl.createSwarm(3, 1)

	f, data := tl.newFolder(), filepath.Join(t.TempDir(), "new")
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
	f.wantText(f.deploy(file), "uses a folder of its node")
	if tasks := tl.shoal(1, "stack", "ps", "shop"); strings.Contains(tasks, "Shutdown") {
		t.Errorf("want no task stopped in a first deploy, got:\n%s", tasks)
	}

	home := f.nodeOf("writer")
	f.wantText(f.nodeOf("reader"), home)
	f.wantText(tl.shoal(1, "node", "update", "--dry-run", "--availability", "drain", home), "write to a folder of")

	m := mixedSwarm{testLab: tl}
	out, err := m.tryClient(filepath.Join(tl.Root, "bin"), 1, "node", "update", "--availability", "drain", home)
	tl.check(err)
	f.wantText(out, "will wait for a folder of")
	tl.waitOutput(1, "0/1", "service", "ls", "-f", "name=shop_writer", "--format", "{{.Replicas}}")

	reason := tl.shoal(1, "service", "ps", "--no-trunc", "shop_writer")
	f.wantText(reason, "copy that yourself")

	_, advice, _ := strings.Cut(reason, "shoal volume move ")
	nodes := strings.Fields(tl.shoal(1, "node", "ls", "--format", "{{.Hostname}}"))
	other := nodes[(slices.Index(nodes, home)+1)%len(nodes)]
	tl.shoal(1, "volume", "move", strings.Fields(advice)[0], other)
	f.waitFrom("writer", "sub", "ls /data")
}
