package deploy_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// proxiedShop has nginx before a program that needs two seconds for each request, and has no handler for SIGTERM.
// Without an init, its start script ignores that signal. With one, the program dies in the middle of its requests.
const proxiedShop = `services:
  proxy:
    image: nginx:1
    command:
      - bash
      - -c
      - |
        echo 'daemon off; events {} http { server { location / { proxy_pass http://app:9000; } } }' >/proxy.conf
        exec nginx -c /proxy.conf
    ports: ["8080:80"]
    depends_on: [app]
    deploy: {update_config: {monitor: 1s}}
  app:
    image: python:3.11
    init: HAS_INIT
    stop_grace_period: 4s
    command: sh -c 'python3 -c "$$PROGRAM"; exit'
    environment:
      PROGRAM: |
        import http.server, time
        class Page(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                time.sleep(2)
                self.send_response(200)
                self.end_headers()
                self.wfile.write(b"version VERSION")
        metrics = http.server.HTTPServer(("", 9100), Page)
        time.sleep(2)
        http.server.ThreadingHTTPServer.request_queue_size = 128
        http.server.ThreadingHTTPServer(("", 9000), Page).serve_forever()
    deploy: {update_config: {monitor: 1s}}
`

// TestNoRequestFailsBehindAnOwnProxy replaces and restarts the program while requests are always under way.
func TestNoRequestFailsBehindAnOwnProxy(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.NeedSoftware()
	tl.CreateSwarm(1, 1)

	f := tl.NewFolder()
	deploy := func(version, hasInit string) {
		f.Deploy(strings.NewReplacer("VERSION", version, "HAS_INIT", hasInit).Replace(proxiedShop))
	}
	visitor := newSiteClient("http://"+tl.Host(1).Addr+":8080", visitorTimeout)

	check := func(event, version string, do func()) {
		stopVisits := visitSteadily(t, visitor, event)
		defer stopVisits()

		do()
		if page, err := visitor.get(t.Context(), "/"); page != "version "+version {
			t.Errorf("after %s: got %q, %v; want version %s", event, page, err, version)
		}
	}
	restart := func() { tl.CLI(1, "restart", "shop_app.1") }

	// In a first deploy, nothing tells Shoal which of the program's ports matters.
	deploy("1", "false")
	tl.WaitFor(time.Minute, "the site answers", func(ctx context.Context) error {
		_, err := visitor.get(ctx, "/")
		return err
	})

	check("a restart that the script ignores", "1", restart)
	check("an update that the script ignores", "2", func() { deploy("2", "true") })
	check("a restart that kills the program", "2", restart)
	check("an update that kills the program", "3", func() { deploy("3", "true") })
}

// visitSteadily sends requests, each of which must succeed, until stop is called. stop waits for their answers.
func visitSteadily(t *testing.T, visitor siteClient, event string) (stop func()) {
	var visits sync.WaitGroup
	done := make(chan struct{})
	visits.Go(func() {
		for pace := time.Tick(100 * time.Millisecond); ; {
			visits.Go(func() {
				if _, err := visitor.get(t.Context(), "/"); err != nil {
					t.Errorf("during %s: %v", event, err)
				}
			})

			select {
			case <-pace:
			case <-done:
				return
			}
		}
	})

	return func() {
		close(done)
		visits.Wait()
	}
}
