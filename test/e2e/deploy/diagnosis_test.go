package deploy_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// beginnersMistakes holds the keys of a service with one mistake, and its cause as a user must read it.
var beginnersMistakes = []struct {
	stack, keys, cause string
	// isInLog means that the cause comes from the program's output, which only the deploy quotes.
	isInLog bool
}{
	{
		stack: "loopback",
		keys:  `command: "httpd -f -p 127.0.0.1:80", deploy: {labels: {shoal.http: a.example.test}}`,
		cause: "listens on 127.0.0.1:80",
	},
	{
		stack: "route",
		keys:  `command: httpd -f, deploy: {labels: {shoal.http: b.example.test=3000}}`,
		cause: "names port 3000, but the program listens on 80",
	},
	{stack: "port", keys: `command: httpd -f, ports: ["8080:81"]`, cause: "port 81, but the program listens on 80"},
	{stack: "check", keys: `command: httpd -f, healthcheck: {test: curl localhost}`, cause: "curl: not found"},
	{stack: "memory", keys: `command: tail /dev/zero, mem_limit: 16m`, cause: "16MiB"},
	{stack: "program", keys: `command: htpd`, cause: "htpd"},
	{stack: "daemon", keys: `command: httpd, deploy: {labels: {shoal.http: c.example.test}}`, cause: "foreground"},
	{stack: "dns", keys: `command: httpd -f, deploy: {labels: {shoal.http: typo.test}}`,
		cause: "record for 198.18.0.1"},
	{
		stack:   "localhost",
		keys:    `command: "wget http://127.0.0.1:5432"`,
		cause:   "Connection refused",
		isInLog: true,
	},
}

// TestCommandsNameTheSameCause deploys each mistake, and looks for its cause in deploy, status and service explain.
func TestCommandsNameTheSameCause(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	tl.EnableEdge(1)

	var deploys sync.WaitGroup
	defer deploys.Wait()

	for _, m := range beginnersMistakes {
		file := tl.WriteTempFile(fmt.Sprintf("services: {web: {image: busybox, %s}}", m.keys))
		commands := [][]string{{"deploy", "--timeout", "40s", "-f", file, "-p", m.stack}}
		if !m.isInLog {
			commands = append(commands, []string{"status", m.stack}, []string{"service", "explain", m.stack + "_web"})
		}

		deploys.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()

			for _, args := range commands {
				// A successful command prints its warnings to stderr.
				client := []string{"env", "SHOAL_HOST=unix://" + tl.Host(1).Socket, "bin/shoal"}
				out, err := tl.Command(ctx, 1, append(client, args...)...).CombinedOutput()
				t.Logf("shoal %s: %v\n%s", strings.Join(args, " "), err, out)

				unwrapped := strings.Join(strings.Fields(string(out)), " ")
				if !strings.Contains(unwrapped, m.cause) {
					t.Errorf("shoal %s does not say %q", strings.Join(args, " "), m.cause)
				}
			}
		})
	}
}
