package aws_test

import (
	"fmt"

	"shoal.dev/shoal/lab/awstest"
)

// testProtocols checks that adding or removing UDP does not restart the target group that serves TCP.
func testProtocols(f *fixture) {
	step := func(ports, listeners string, port int, wantGroup string) {
		f.Helper()
		f.must(f.balance(ports))
		f.must(f.CheckPorts(listeners))

		s := f.State()
		g := s.TargetGroups[s.Listeners[fmt.Sprint(awstest.Balancer, "/", port)].Target]
		if got := fmt.Sprint(g.Protocol, " started ", g.Starts); got != wantGroup {
			f.Errorf("for %q, the target group is %q, want %q", ports, got, wantGroup)
		}
	}

	step("443/tcp", "443/TCP", 443, "TCP_UDP started 1")
	step("443/tcp 443/udp", "443/TCP_UDP", 443, "TCP_UDP started 1")
	f.inject("ModifyListener", "Broken")
	f.wantError(f.balance("443/tcp"), "port 443", "ModifyListener")
	step("443/tcp", "443/TCP", 443, "TCP_UDP started 1")

	step("53/tcp", "53/TCP", 53, "TCP started 1")
	step("53/tcp 53/udp", "53/TCP_UDP", 53, "TCP_UDP started 1")
	step("53/tcp", "53/TCP", 53, "TCP_UDP started 1")
	step("53/tcp", "53/TCP", 53, "TCP_UDP started 1")
	step("53/udp", "53/UDP", 53, "UDP started 1") // it needs another health check

	// An existing TCP group stays.
	f.Edit(func(s *awstest.State) { s.IsDualStack = true })
	step("443/tcp", "443/TCP", 443, "TCP started 1")
	f.Edit(func(s *awstest.State) { s.IsDualStack = false })
	step("443/tcp", "443/TCP", 443, "TCP started 1")
}
