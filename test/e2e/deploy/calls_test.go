package deploy_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// calledShop has a site that stays awake, and three Redis servers that sleep: behind a VIP, behind round-robin DNS, and
// with a volume, which gives it a lasting address in the mode "compose". The site's path names the server to ask. With
// "?keep" the site leaves that connection open until the next request.
const calledShop = `services:
  site:
    image: python:3.11
    init: true
    command:
      - python3
      - -c
      - |
        import socket
        server = socket.create_server(("", 80))
        while True:
            client, _ = server.accept()
            words = client.recv(9999).decode().split()
            if words:
                name, _, keep = words[1][1:].partition("?")
                try:
                    redis = socket.create_connection((name, 6379), 60)
                    redis.sendall(b"PING\r\n")
                    answer = b"200 OK\r\nConnection: close\r\n\r\n" + redis.recv(99)
                    if not keep:
                        redis.close()
                except OSError as e:
                    answer = b"500 Failed\r\nConnection: close\r\n\r\n" + str(e).encode()
                client.sendall(b"HTTP/1.1 " + answer)
            client.close()
    deploy:
      update_config: {monitor: 1s}
      placement: {constraints: [node.hostname == node1]}
      labels: {shoal.http: "http://site.example.test=80"}
  admin:
    image: hello:1
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.http: "http://admin.example.test", shoal.sleep-after: 10s}
  balanced: &redis
    image: redis:7
    command: --protected-mode no
    deploy: &sleeps
      update_config: {monitor: 1s}
      placement: {constraints: [node.hostname == LAST_NODE]}
      labels: {shoal.sleep-after: 10s}
  direct:
    <<: *redis
    deploy: {<<: *sleeps, endpoint_mode: dnsrr}
  lasting:
    <<: *redis
    volumes: ["data:/data"]
volumes:
  data:
networks:
  default: {attachable: true}
`

var redisNames = []string{"balanced", "direct", "lasting"}

// ping asks the site to ask a Redis.
func ping(sl e2e.SleepLab, path string) error {
	req, err := http.NewRequestWithContext(sl.T.Context(), http.MethodGet, "http://"+sl.Host(1).Addr+"/"+path, nil)
	if err != nil {
		return err
	}
	req.Host = "site.example.test"

	resp, err := lab.HTTPClient(lab.ClientNamespace, 2*time.Minute).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if page, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(page), "PONG") {
		return fmt.Errorf("%s: got %d %q, %v; want PONG", path, resp.StatusCode, page, err)
	}
	return nil
}

func waitSleepReason(sl e2e.SleepLab, want string) {
	sl.T.Helper()
	sl.WaitFor(time.Minute, "the shop says: "+want, func(context.Context) error {
		_, got := sl.CallAPI(1, http.MethodGet, shoalapi.PathStackSleep.For("shop"), "")
		if !strings.Contains(got, want) {
			return errors.New(got)
		}
		return nil
	})
}

// beginSleep lets the shop begin to fall asleep, as soon as all of its services are up.
func beginSleep(sl e2e.SleepLab) {
	sl.T.Helper()
	sl.WaitFor(time.Minute, "the stack may sleep", func(context.Context) error {
		status, got := sl.CallAPI(1, http.MethodPost, shoalapi.PathStackSleep.For("shop"), "{}")
		if status != http.StatusOK {
			return errors.New(got)
		}
		return nil
	})
}

// TestCallsWakeAStack has one node in the mode "compose", and two nodes in the mode "swarm".
func TestCallsWakeAStack(t *testing.T) {
	for i, command := range [][]string{{"deploy", "-p", "shop", "-f"}, {"stack", "deploy", "--wait", "shop", "-c"}} {
		nodes := i + 1
		t.Run(fmt.Sprint("nodes=", nodes), func(t *testing.T) {
			sl := e2e.SleepLab{TestLab: e2e.NewLab(t, nodes)}
			sl.NeedSoftware()
			sl.CreateSwarm(nodes, 1)
			sl.EnableEdge(1)

			file := sl.WriteTempFile(strings.ReplaceAll(calledShop, "LAST_NODE", fmt.Sprint("node", nodes)))
			deploy := func() { sl.CLI(1, append(command, file)...) }
			deploy()
			sl.WaitFor(time.Minute, "the site answers", func(context.Context) error { return ping(sl, "balanced") })

			checkCallsAreUse(sl)
			checkCallsWake(sl)
			checkGuests(sl, nodes, deploy)
		})
	}
}

func checkCallsAreUse(sl e2e.SleepLab) {
	listTasks := func() string { return sl.CLI(1, "service", "ps", "--quiet", "shop_balanced") }
	before, pace := listTasks(), time.Tick(2*time.Second)
	for range 15 { // three times as long as the stack may be idle
		<-pace
		sl.Check(ping(sl, "balanced"))
	}
	if after := listTasks(); after != before {
		sl.T.Errorf("Redis has slept under its client: got the tasks %q, want %q", after, before)
	}
	waitSleepReason(sl, "shop_balanced has had a connection")

	// The daemon must find a connection that is older than itself.
	sl.Check(ping(sl, "direct?keep"))
	waitSleepReason(sl, "shop_direct has an open connection")
	sl.Check(sl.ReplaceDaemon(1, filepath.Join(sl.Root, "bin/shoald")))
	sl.WaitLeader(1, time.Minute)
	waitSleepReason(sl, "shop_direct has an open connection")

	sl.Check(ping(sl, "direct"))
	sl.WaitAsleep("shop")
}

func checkCallsWake(sl e2e.SleepLab) {
	for _, name := range redisNames {
		beginSleep(sl)
		sl.WaitAsleep("shop")

		began := time.Now()
		sl.Check(ping(sl, name))
		sl.T.Logf("a call has woken %s in %s", name, time.Since(began).Round(10*time.Millisecond))
	}

	// Each order of magnitude up to half a second is equally likely, and so is each step of falling asleep.
	rng := rand.New(rand.NewPCG(1, 0))
	for i := range testsize.Choose(4*len(redisNames), 1000) {
		beginSleep(sl)
		<-time.After(time.Duration(rng.Int64N(int64(time.Millisecond << rng.IntN(10)))))
		sl.Check(ping(sl, redisNames[i%len(redisNames)]))
	}
}

// checkGuests calls from a plain container and from another stack, on the node of the Redis servers.
func checkGuests(sl e2e.SleepLab, node int, deploy func()) {
	wantPong := func(args ...string) {
		sl.T.Helper()
		beginSleep(sl)
		sl.WaitAsleep("shop")
		if got := sl.CLI(node, args...); !strings.Contains(got, "PONG") {
			sl.T.Errorf("shoal %s: got %q, want PONG", args[0], got)
		}
	}
	wantPong("run", "--rm", "--network", "shop_default", "--entrypoint", "redis-cli", "redis:7", "-h", "direct", "ping")

	sl.CLI(1, "deploy", "-p", "report", "-f", sl.WriteTempFile(fmt.Sprintf(`services:
  guest:
    image: redis:7
    deploy: {update_config: {monitor: 1s}, placement: {constraints: [node.hostname == node%d]}}
networks:
  default: {name: shop_default, external: true}
`, node)))
	guest := sl.CLI(node, "ps", "--quiet", "--filter", "name=report_guest")
	wantPong("exec", guest, "redis-cli", "-h", "shop_lasting", "ping")

	deploy()
	sl.WaitAsleep("shop")
}
