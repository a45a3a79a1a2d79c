package access_test

import (
	"bufio"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

const operatorsProject = `name: shop
services:
  web:
    image: busybox
    command: [httpd, -f, -p, "8000", -h, /site]
    user: "7:7"
    stop_signal: SIGKILL
    configs: [{source: page, target: /site/index.html}]
    secrets: [password]
    volumes: ["data:/data"]
    pre_start: [{command: [cat, /run/secrets/password]}]
    deploy:
      placement: {constraints: [node.role==worker]}
      update_config: {monitor: 1ms}
volumes: {data: {}}
configs: {page: {content: welcome}}
secrets: {password: {environment: HOME}}
`

// TestAnOperatorStepsIn uses a task on a worker through a manager that does not lead.
func TestAnOperatorStepsIn(t *testing.T) {
	o := &e2e.OperatorLab{TestLab: e2e.NewLab(t, 3), WorkDir: t.TempDir()}
	o.CreateSwarm(3, 2)
	o.Token = o.CreateToken(1, "ci", "operator:shop")
	o.Check(os.WriteFile(filepath.Join(o.WorkDir, "compose.yaml"), []byte(operatorsProject), 0o600))
	o.CLI(1, "service", "create", "--quiet", "--name", "shop_host", "--label", "com.docker.stack.namespace=shop",
		"--mount", "type=bind,source=/etc,target=/host,readonly", "--update-monitor", "1ms", "hello:1")
	o.CLI(2, "run", "--detach", "--name", "shop_web.1", "hello:1") // a plain container must not take the task's place

	o.Want(0, "is live", "deploy", "--reading", "compose")
	o.Want(3, "uid=7", "exec", "shop_web.1", "sh", "-c", "id; exit 3")
	o.Want(4, "welcome", "service", "run", "shop_web", "sh", "-c", "cat /site/index.html; exit 4")
	o.Want(5, "welcome", "debug", "shop_web", "sh", "-c", "cat /proc/1/root/site/index.html; exit 5")
	o.Want(0, "00000000a80425fb", "debug", "--user", "root", "shop_web", "grep", "CapEff", "/proc/self/status")
	forwardPort(o)

	o.Want(1, "a privileged command", "exec", "--privileged", "shop_web.1", "id")
	o.Want(1, "needs an admin: the bind mount", "exec", "shop_host.1", "/hello")
	o.Want(125, "needs an admin: the bind mount", "debug", "shop_host")
	o.Want(1, "needs an admin: the bind mount", "port-forward", "shop_host", "0:80")
	o.Want(125, "a plain container", "run", "busybox")
	o.Want(1, "may not choose a node", "events", "--swarm")
	o.Want(1, "shoal stack ps STACK", "ps")
	o.Want(1, "requires the role operator:blog, and you have operator:shop", "stack", "rm", "blog")
	o.Want(1, "requires the role operator:shpo, and you have operator:shop", "deploy", "-p", "shpo")
	o.Want(1, "requires the role viewer:blog", "stack", "services", "blog")
	o.Want(1, "requires the role viewer:blog", "compose", "-p", "blog", "ps")
	o.Want(1, "requires the role operator:blog", "compose", "-p", "blog", "exec", "web", "id")
	o.Want(1, "ask an admin for the role operator:blog", "compose", "-p", "blog", "stop")

	// Each of these takes another way to the leader, which must learn who asks.
	const blog = "--label=com.docker.stack.namespace=blog"
	o.Want(1, "operator:blog", "network", "create", "--driver", "overlay", blog, "blog_net")
	o.Want(1, "operator:blog", "service", "create", "--detach", blog, "--name", "blog_web", "hello:1")
	o.Want(1, "operator:blog", "alert", "silence", "create", "--stack", "blog", "--for", "1h")

	// The address is that of the manager's own listener.
	o.Want(1, "only an admin may have a node call a loopback", "login", "-u", "a", "-p", "b", "127.0.0.1:8443")

	activity := strings.Join(strings.Fields(o.CLI(1, "console", "activity")), " ")
	for _, entry := range []string{
		"shell task shop_web.1", "run service shop_web", "debug task shop_web.1: image busybox",
		"port-forward task shop_web.1: port 8000",
	} {
		if !strings.Contains(activity, "token:ci token "+entry) {
			t.Errorf("got the activity %s, want %q by the token", activity, entry)
		}
	}

	if left := o.CLI(3, "ps", "--all", "--quiet", "--filter", "name=shoal-debug"); left != "" {
		t.Errorf("got the debug containers %q, want none left", left)
	}
}

func forwardPort(o *e2e.OperatorLab) {
	forward := o.ClientCommand("port-forward", "shop_web", "8000")
	out, err := forward.StdoutPipe()
	o.Check(errors.Join(err, forward.Start()))
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		o.T.Fatalf("port-forward: got %q and %v, want that it forwards", line, err)
	}

	page, err := o.Command(o.T.Context(), 0, "curl", "-sS", "-m", "30", "http://127.0.0.1:8000").CombinedOutput()
	if string(page) != "welcome" {
		o.T.Errorf("through the forwarded port: got %q and %v, want the page", page, err)
	}

	o.Check(forward.Process.Signal(os.Interrupt))
	_, _ = io.Copy(io.Discard, out)
	o.Check(forward.Wait())
}
