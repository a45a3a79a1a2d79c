package e2e

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/firewalls"
)

// WaitPortState waits until the outside client reaches a port of addr, or does not.
func (tl *TestLab) WaitPortState(addr, port string, wantOpen bool) {
	tl.T.Helper()
	to := net.JoinHostPort(addr, port)
	tl.WaitFor(time.Minute, fmt.Sprintf("%s is open=%v", to, wantOpen), func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()

		conn, err := lab.Dial(ctx, lab.ClientNamespace, "tcp", to)
		if err == nil {
			conn.Close()
		}
		if (err == nil) != wantOpen {
			return fmt.Errorf("connecting gave %v", err)
		}

		return nil
	})
}

// EnableUfw turns Debian's ufw on for host n, with its default policies and the swarm's ports open. It returns a
// function that runs ufw there, as in ufw("route deny 80/tcp"). Forwarded packets pass only with "firewall": "manage",
// or after "route allow in on shoal+" and "route allow out on shoal+".
func (tl *TestLab) EnableUfw(n int) (ufw func(args string) string) {
	tl.T.Helper()
	program := firewalls.NewUfw(tl.T, tl.Root)
	ufw = func(args string) string {
		tl.T.Helper()
		out, err := tl.Command(tl.T.Context(), n,
			append([]string{program}, strings.Fields(args)...)...).CombinedOutput()
		if err != nil {
			tl.T.Fatalf("on node%d, ufw %s: %v\n%s", n, args, err, out)
		}

		return string(out)
	}

	ufw("allow 2377,7946/tcp")
	ufw("allow 4789,7946/udp")
	ufw("--force enable")
	return ufw
}
