package deploy_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

// In commandsProject, web notes in its volume whether db answers when web starts and stops.
const commandsProject = `name: shop
x-base: &base
  deploy:
    placement: {constraints: [node.role==worker]}
    update_config: {monitor: 1ms}
services:
  web:
    <<: *base
    build: .
    container_name: storefront
    command:
      - sh
      - -c
      - |
        note() { echo $$1 $$(wget -qO- db/page) >>/data/log; }
        trap 'sleep 1; note stop; exit' TERM
        rm -f /ready; note start; touch /ready
        while :; do sleep 1 & wait; done
    healthcheck: {test: test -e /ready, interval: 200ms, retries: 300}
    stop_grace_period: 1m
    pre_start: [{command: [sh, -c, "echo hook >>/data/log"]}]
    volumes: ["data:/data", "./conf:/conf:ro"]
    depends_on: {db: {condition: service_healthy}}
  db:
    <<: *base
    image: busybox
    command: [sh, -c, "sleep 1; echo ok >/page; exec httpd -f -h /"]
    ports: ["8080:80"]
    stop_signal: SIGKILL
    healthcheck: {test: wget -qO- 127.0.0.1/page, interval: 200ms, retries: 300}
volumes: {data: {}}
`

// TestComposeCommandsOfAnOperator uses tasks on a worker through a manager that does not lead.
func TestComposeCommandsOfAnOperator(t *testing.T) {
	o := &e2e.OperatorLab{TestLab: e2e.NewLab(t, 3), WorkDir: t.TempDir()}
	o.CreateSwarm(3, 2)
	o.Token = o.CreateToken(1, "ci", "operator:shop")
	write := func(name, text string) { o.Check(os.WriteFile(filepath.Join(o.WorkDir, name), []byte(text), 0o644)) }
	compose := func(want, args string) {
		t.Helper()
		out, err := o.ClientCommand(strings.Fields("compose " + args)...).CombinedOutput()
		warnsWrongly := strings.Contains(string(out), "this folder") && !strings.Contains(want, "this folder")
		if err != nil || !strings.Contains(string(out), want) || warnsWrongly {
			t.Errorf("compose %s: got %v and %s, want %q and no other difference", args, err, out, want)
		}
	}

	write("compose.yaml", commandsProject)
	write("Dockerfile", "FROM busybox\nCOPY code /code\n")
	write("code", "version-1")
	write("conf", "one")
	compose("is live", "up -d")

	compose("", "restart")
	compose("", "stop")
	compose("Starting db", "run --rm web true")
	compose("", "start web")
	compose("", "down -y")
	compose("is live", "up -d")
	compose("hook\n"+strings.Repeat("start ok\nstop ok\n", 3)+"hook\nstart ok\n", "exec storefront cat /data/log")

	write("code", "version-2")
	compose("lacks changes in this folder", "run --rm web grep version-1 /code")
	compose("", "build")
	compose("version-2", "run --rm web cat /code")
	o.Want(0, "version-1", "exec", "storefront", "cat", "/code")
	write("conf", "two")
	o.Want(1, "web: volumes", "compose", "run", "--rm", "web", "true")
	compose("db: busybox:latest is up to date", "pull")
	compose("is live", "up -d")

	compose("", "cp conf web:/data/copy")
	compose("two", "cp web:/data/copy -")
	o.Want(0, "version-2", "cp", "storefront:/code", "-")
	o.Want(0, "", "logs", "storefront")
	o.CLI(1, "exec", "storefront", "true")
	compose(":8080\n", "port db 80")
	o.Want(1, "does not publish port 80/udp", "compose", "port", "--protocol", "udp", "db", "80")
	compose("httpd", "top db")
	compose("swarm.alt/shop/web", "images")
	compose("Sending CONT to shop_web.1", "kill -s CONT web")
	compose("Stopping web", "kill web")
	compose("Removing service shop_web", "rm -f")
}
