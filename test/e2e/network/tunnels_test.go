package network_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// checkTunnelFaults checks that `shoal doctor` finds a closed port and a narrow path between the manager on host 1
// and the worker on host 2.
func checkTunnelFaults(tl *e2e.TestLab) {
	wantFinding := func(n int, want string) {
		tl.T.Helper()
		tl.WaitFor(time.Minute, want, func(context.Context) error {
			// Other checks decide the exit code too.
			out, _ := tl.TryCLI(n, "doctor", "--format", "{{.Check}} {{.Level}}: {{.Found}}; {{.Remedy}}")
			if !strings.Contains(out, want) {
				return fmt.Errorf("doctor says:\n%s", out)
			}

			return nil
		})
	}

	wantFinding(2, "tunnel node1 ok: 1450 bytes arrive both ways")

	tl.Check(tl.ImpairLink(tl.T.Context(), 2, lab.Impairment{ClosedPort: 4789}))
	wantFinding(1, "tunnel node2 failure: no packet arrives from node1 to node2; open 4789/udp")

	tl.Check(tl.ImpairLink(tl.T.Context(), 2, lab.Impairment{MTU: 1400}))
	wantFinding(1, "1450 bytes do not; the path carries 1400 ")

	tl.Check(tl.ClearImpairment(tl.T.Context(), 2))
}

// TestUpTriesTheTunnels checks that `shoal up` fails while traffic between the machines is lost, and that the command
// which it prints mends a narrow path.
func TestUpTriesTheTunnels(t *testing.T) {
	const up = "shoal up root@198.18.0.1 root@198.18.0.2"
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 2, Off: true}).BootBare(2)

	lt.Check(lt.ImpairLink(t.Context(), 2, lab.Impairment{ClosedPort: 4789}))
	lt.Expect(1, up, `context "198.18.0.1"`, "no packet arrives from node1 to node2", "run the same command again")
	lt.Run(up+" --force", "WARNING for the tunnels")

	// The swarm finds the closed port by itself, which does not prevent an upgrade.
	lt.WaitMention(1, "network loses traffic between node1 and node2", "alert", "ls")
	lt.Expect(1, "shoal swarm health", "a tunnel is broken: no packet arrives from node1 to node2")

	// The upgrade has not closed the port.
	lt.PackNewer("newer", "")
	lt.Run("shoal upgrade --from newer", "Upgraded 2 nodes", "WARNING for the tunnels")

	const remedy = "ip link set eth0 mtu 1400"
	lt.Check(lt.ImpairLink(t.Context(), 2, lab.Impairment{MTU: 1400}))
	lt.Expect(1, up, "run: "+remedy)

	lt.OnMachine(1, remedy)
	lt.OnMachine(2, remedy)
	lt.Run(up, "Full-sized packets pass both ways through 1 tunnel.")
	lt.WaitMention(1, "Status: ok", "swarm", "health")
}
