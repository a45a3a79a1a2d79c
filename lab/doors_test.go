package lab_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"time"

	"shoal.dev/shoal/lab"
)

// keepSiteClosed makes the edits by which a site behind the sign-in could become public: a moved route, a port on the
// node's address, and a renamed service in a preview.
func keepSiteClosed(s shopLab) {
	const (
		route  = "shoal.http: 'http://tools.example.test'"
		closed = route + ", shoal.http.sign-in: 'true'"
		// toSignIn sends a stranger on to HTTPS, where the sign-in is.
		toSignIn = http.StatusFound
	)
	service := func(name, labels, more string) string {
		return fmt.Sprintf("%s: {image: 'hello:1', deploy: {update_config: {monitor: 100ms}, labels: {%s}}, %s}, ",
			name, labels, more)
	}
	deploy := func(services string, flags ...string) []string {
		file := s.writeTempFile("services: {" + services + "}")
		return append([]string{"deploy", "-p", "tools", "-f", file}, flags...)
	}
	boundTo := func(address string) string { return service("app", closed, "ports: ['"+address+":8080:80']") }

	s.shoal(1, deploy(boundTo("127.0.0.1"))...)
	s.shoal(1, "stack", "protect", "tools")
	s.waitForPlainStatus("tools.example.test", toSignIn)

	table := s.shoal(1, "ports")
	s.t.Log(table)
	if !regexp.MustCompile(`http://tools.example.test +tools_app +sign-in\n?`).MatchString(table) {
		s.t.Errorf("got\n%s\nwant the site with its sign-in", table)
	}

	moved := deploy(service("app", "", "") + service("front", route, ""))
	s.wantRefusal(1, []string{"tools_front would serve tools.example.test without its login"}, moved...)
	for _, address := range []string{"203.0.113.7", s.Host(1).Addr} {
		rebound := deploy(boundTo(address), "--allow", "restrictions")
		s.wantRefusal(1, []string{"8080/tcp without its bind address"}, rebound...)
	}
	s.waitForPlainStatus("tools.example.test", toSignIn)

	s.shoal(1, "stack", "previews", "tools", "--domain", "tools.example.test")
	s.shoal(1, deploy(service("site", closed, ""), "--preview", "a")...)
	s.waitForPlainStatus("site-a.tools.example.test", toSignIn)

	s.shoal(1, deploy(service("site", route, ""), "--preview", "a")...)
	s.waitForPlainStatus("site-a.tools.example.test", toSignIn)
}

// waitForPlainStatus waits until a stranger's request without TLS gets a status from the worker's edge.
func (s shopLab) waitForPlainStatus(host string, want int) {
	s.t.Helper()
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return lab.Dial(ctx, lab.ClientNamespace, network, net.JoinHostPort(s.Host(2).Addr, "80"))
		},
	}

	s.waitFor(time.Minute, fmt.Sprint(host, " responds with ", want), func(ctx context.Context) error {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+host, nil)
		s.check(err)
		resp, err := transport.RoundTrip(r)
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		if resp.StatusCode != want {
			return fmt.Errorf("got %s", resp.Status)
		}
		return nil
	})
}
