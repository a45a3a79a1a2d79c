package apitest

import (
	"context"
	"slices"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// Doctor returns a fixed report and records the request.
type Doctor struct {
	Report doctor.Report
	Peers  []string
	Trials bool
	// Tunnels are those of the whole swarm.
	Tunnels []shoalapi.Tunnel
}

func (d *Doctor) Examine(_ context.Context, peers []string, trials bool) *doctor.Report {
	d.Peers, d.Trials = peers, trials
	return &d.Report
}

// ExamineFirewall returns the fixed report.
func (d *Doctor) ExamineFirewall(context.Context) *doctor.Report { return &d.Report }

// CheckTunnels returns the fixed tunnels that begin at one of the nodes, or all without nodes.
func (d *Doctor) CheckTunnels(_ context.Context, nodes []string, _ bool) ([]shoalapi.Tunnel, error) {
	tunnels := []shoalapi.Tunnel{}
	for _, t := range d.Tunnels {
		if len(nodes) == 0 || slices.Contains(nodes, t.From) {
			tunnels = append(tunnels, t)
		}
	}

	return tunnels, nil
}

var _ httpapi.Doctor = (*Doctor)(nil)
