package lab_test

import (
	"strings"

	"shoal.dev/shoal/test/firewalls"
)

// enableUfw turns Debian's ufw on for host n, with its default policies and the swarm's ports open. It returns a
// function that runs ufw there, as in ufw("route deny 80/tcp"). Forwarded packets pass only with "firewall": "manage",
// or after "route allow in on shoal+" and "route allow out on shoal+".
func (tl *testLab) enableUfw(n int) (ufw func(args string) string) {
	tl.t.Helper()
	program := firewalls.NewUfw(tl.t, tl.Root)
	ufw = func(args string) string {
		tl.t.Helper()
		out, err := tl.Command(tl.t.Context(), n, append([]string{program}, strings.Fields(args)...)...).CombinedOutput()
		if err != nil {
			tl.t.Fatalf("on node%d, ufw %s: %v\n%s", n, args, err, out)
		}

		return string(out)
	}

	ufw("allow 2377,7946/tcp")
	ufw("allow 4789,7946/udp")
	ufw("--force enable")
	return ufw
}
