package network_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestPortLists changes the lists of each kind of port while they serve.
func TestPortLists(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)
	tl.EnableEdge(1)
	tl.CLI(1, "console", "serve", "--self-signed")
	tl.CLI(1, "service", "create", "--detach", "--name", "web", "--constraint", "node.role==worker",
		"-p", "8080:80", "-p", "mode=host,published=8081,target=80", "hello:1")
	task := tl.WaitRunning(1, "web", 1, time.Minute)[0].ID

	manager, worker := tl.Host(1), tl.Host(2)
	hostPort := worker.Addr + ":8081"
	ports := []string{manager.Addr + ":8080", worker.Addr + ":8080", hostPort, manager.Addr + ":443",
		manager.Addr + ":8443"}
	ports6 := []string{"[" + manager.Addr6 + "]:8080", "[" + manager.Addr6 + "]:443"}
	setLists := func(list string) {
		tl.CLI(1, "service", "update", "--detach", "--label-add", "shoal.publish.from="+list, "web")
		tl.CLI(1, "edge", "enable", "--from", list)
		tl.CLI(1, "console", "serve", "--from", list)
	}

	waitPorts(tl, lab.RegistryNamespace, true, slices.Concat(ports, ports6)...)
	open, err := lab.Dial(t.Context(), lab.RegistryNamespace, "tcp", ports[0])
	tl.Check(err)
	defer open.Close()

	setLists(lab.ClientAddr)
	waitPorts(tl, lab.RegistryNamespace, false, ports...)
	waitPorts(tl, lab.ClientNamespace, false, ports6...)
	waitPorts(tl, lab.ClientNamespace, true, ports...)

	tl.Check(open.SetDeadline(time.Now().Add(closedPortTimeout)))
	fmt.Fprint(open, "GET / HTTP/1.0\r\n\r\n")
	if answer, _ := io.ReadAll(open); len(answer) > 0 {
		t.Errorf("a connection from before the list got %q", answer)
	}

	table := tl.CLI(1, "ports")
	for _, row := range []string{`443/tcp +\(edge\) +node1`, `8080/tcp +web +all`, `8081/tcp +web +node2`,
		`8443/tcp .*`} {
		if !regexp.MustCompile(row + ` +[1-9]\d* +` + lab.ClientAddr).MatchString(table) {
			t.Errorf("got\n%s\nwant %s, with dropped packets and the list", table, row)
		}
	}

	// A daemon that finds neither rules nor a manager opens a host port only with its list.
	tl.Check(tl.StopDaemon(t.Context(), 1))
	tl.Check(tl.StopDaemon(t.Context(), 2))
	tl.Check(tl.Command(t.Context(), 2, "nft", "flush", "ruleset").Run())
	tl.Check(tl.Start(t.Context(), 2))
	waitPorts(tl, lab.ClientNamespace, true, hostPort)
	waitPorts(tl, lab.RegistryNamespace, false, hostPort)
	tl.Check(tl.Start(t.Context(), 1))
	tl.WaitLeader(1, time.Minute)

	tl.CLI(1, "unlock", "8080", "8081")
	setLists("any")
	waitPorts(tl, lab.RegistryNamespace, true, slices.Concat(ports, ports6)...)
	if got := tl.WaitRunning(1, "web", 1, time.Minute)[0].ID; got != task {
		t.Errorf("got the task %s, want %s still", got, task)
	}
}

// closedPortTimeout is how long a port must be silent to count as closed.
const closedPortTimeout = 300 * time.Millisecond

// waitPorts waits until each TCP port is open or closed to a namespace.
func waitPorts(tl *e2e.TestLab, namespace string, wantOpen bool, ports ...string) {
	tl.T.Helper()
	for _, port := range ports {
		tl.WaitFor(30*time.Second, fmt.Sprintf("%s reaches %s: %v", namespace, port, wantOpen),
			func(context.Context) error {
				ctx, cancel := context.WithTimeout(tl.T.Context(), closedPortTimeout)
				defer cancel()

				conn, err := lab.Dial(ctx, namespace, "tcp", port)
				if err == nil {
					defer conn.Close()
				}
				if (err == nil) != wantOpen {
					return cmp.Or(err, errors.New("it is open"))
				}
				return nil
			})
	}
}

// TestOwnName runs servers that listen only on their host name, as Next.js does.
func TestOwnName(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	tl.CLI(1, "network", "create", "--driver", "overlay", "front")
	for name, flags := range map[string]string{
		"web":  "--network front -p 8080:80 -p mode=host,published=8081,target=80",
		"lone": "-p 8082:80",
	} {
		args := strings.Fields("service create --detach --name " + name + " " + flags + " busybox sh -c")
		tl.CLI(1, append(args, `exec httpd -f -h /etc -p "$(hostname -i):80"`)...)
		tl.WaitRunning(1, name, 1, time.Minute)
	}

	addr := tl.Host(1).Addr
	waitPorts(tl, lab.ClientNamespace, true, addr+":8080", addr+":8081", addr+":8082")

	// Traefik's Docker provider takes any of a container's networks, so it must see only those that lead there.
	id := tl.CLI(1, "ps", "--quiet", "--filter", "name=web")
	shown := tl.CLI(1, "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", id)
	hosts := tl.CLI(1, "service", "run", "web", "wget", "-qO-", "web/hosts")
	if !strings.Contains(hosts, shown+"\t"+id) {
		t.Errorf("inspect shows %s, and the task has the hosts\n%s", shown, hosts)
	}
}
