package httpapi

import (
	"context"
	"net"
	"net/http"
	"strconv"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/doctor"
)

const (
	// maxPeers limits the peers that one doctor request may probe.
	maxPeers = 64
	// trialsTimeout covers a container that hangs, its removal, and the other checks.
	trialsTimeout = 3 * doctor.ContainerTrialTimeout
)

// Doctor examines the host on which the daemon runs.
type Doctor interface {
	// Examine checks the host. It also probes the given peers, each HOST or HOST:PORT, and the swarm nodes that this
	// node knows. With trials it also loads the rules, runs a container and tries the tunnels.
	Examine(ctx context.Context, peers []string, trials bool) *doctor.Report
	// ExamineFirewall checks only what other programs' firewalls do to the host's ports.
	ExamineFirewall(ctx context.Context) *doctor.Report
	// CheckTunnels sends test packets between each named node, or else every node, and up to ten others: through the
	// routing mesh or, with wireGuard, through WireGuard alone. It needs a manager, and returns NotFound for a name.
	CheckTunnels(ctx context.Context, nodes []string, wireGuard bool) ([]shoalapi.Tunnel, error)
}

func (a *api) doctorRoutes() []route {
	with := requireBackend(a.Doctor != nil, "host checks")
	return []route{
		get(shoalapi.PathDoctor, with(a.examineHost)).
			describe("checkHost", "Runs the [host checks](doctor.md) that only read").
			query(
				listParam("peer", "A `HOST` or `HOST:PORT` to probe"),
				boolParam("firewall", "Runs only the firewall checks"),
			).
			returns(doctor.Report{}).worksOnAnyNode(),
		// A POST, so that a proxy that lets a monitor only read keeps it from starting containers.
		post(shoalapi.PathDoctor, with(a.examineHost)).onThisNode().endsWithClient().withTimeout(trialsTimeout).
			describe("testHost", "Runs the host checks, including [the active checks](doctor.md#active-checks)").
			query(
				listParam("peer", "A `HOST` or `HOST:PORT` to probe"),
				boolParam("firewall", "Runs only the firewall checks"),
			).
			returns(doctor.Report{}).worksOnAnyNode(),
		post(shoalapi.PathTunnels, with(a.checkTunnels)).onThisNode().readOnly().endsWithClient().
			describe("checkTunnels", "Tests [the tunnels](doctor.md) between pairs of nodes").
			query(
				listParam("node", "Selects nodes"),
				boolParam("wireguard", "Tests the WireGuard interfaces instead"),
			).
			returns([]shoalapi.Tunnel{}),
		a.hostPathRoute(),
		a.diskReportRoute(),
	}
}

func (a *api) examineHost(c *call) error {
	if c.queryBool("firewall") {
		return c.writeJSON(http.StatusOK, a.Doctor.ExamineFirewall(c.Context()))
	}

	peers := c.query["peer"]
	if len(peers) > maxPeers {
		return invalidArgument("%d peers: at most %d can be probed at a time", len(peers), maxPeers)
	}

	for _, p := range peers {
		host, port, err := net.SplitHostPort(p)
		if err != nil {
			host, port = p, "1" // no port given: validate only the host
		}

		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || host == "" {
			return invalidArgument("peer %q: give it as HOST or HOST:PORT", p)
		}
	}

	return c.writeJSON(http.StatusOK, a.Doctor.Examine(c.Context(), peers, c.Method == http.MethodPost))
}

func (a *api) checkTunnels(c *call) error {
	tunnels, err := a.Doctor.CheckTunnels(c.Context(), c.query["node"], c.queryBool("wireguard"))
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, tunnels)
}
