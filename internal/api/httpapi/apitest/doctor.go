package apitest

import (
	"context"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// Doctor returns a fixed report and records the requested peers.
type Doctor struct {
	Report doctor.Report
	Peers  []string
}

func (d *Doctor) Examine(_ context.Context, peers []string) *doctor.Report {
	d.Peers = peers
	return &d.Report
}

var _ httpapi.Doctor = (*Doctor)(nil)
