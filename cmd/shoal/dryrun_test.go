package main

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"
	"github.com/rogpeppe/go-internal/testscript"

	"shoal.dev/shoal/compat/transcript"
	serverdryrun "shoal.dev/shoal/internal/api/dryrun"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/network/local"
)

// TestDryRun runs the scripts in testdata/dryrun against a real control plane with simulated tasks.
func TestDryRun(t *testing.T) {
	cmds := transcript.Commands()
	cmds["until"] = cmdUntil
	testscript.Run(t, testscript.Params{Dir: "testdata/dryrun", Cmds: cmds, Setup: func(e *testscript.Env) error {
		sock, _, err := serveToySwarm(e)
		e.Vars = append(e.Vars, "GORACE=atexit_sleep_ms=0", "HOME="+e.WorkDir, "DOCKER_HOST=unix://"+sock)
		return err
	}})
}

// serveToySwarm serves the API of a toy swarm, including dry runs, on a Unix socket until the script finishes.
func serveToySwarm(e *testscript.Env) (sock string, ctl *control.Control, err error) {
	ctl, stop, err := startToySwarm()
	if err != nil {
		return "", nil, err
	}

	e.Defer(stop)
	api, _ := newToyAPI(ctl)
	sock, err = serveSocket(e, api)
	return sock, ctl, err
}

func newToyAPI(ctl *control.Control) (http.Handler, *serverdryrun.Runs) {
	eng, sw := apitest.NewEngine(), apitest.NewSwarm(apitest.Manager)
	if m, err := ctl.ActiveManager(); err == nil { // all nodes share the one engine
		m.ListVolumes = func(ctx context.Context, _ string) ([]volume.Volume, error) { return eng.Volumes(ctx, nil) }
	}

	runs := serverdryrun.New(serverdryrun.Config{Control: ctl, Host: func() []network.Inspect { return nil }})
	return runs.Wrap(httpapi.New(httpapi.Config{
		Containers: eng,
		Images:     eng,
		Volumes:    eng,
		Host:       apitest.Host{},
		Swarm:      sw,
		Control:    ctl,
		Edge:       edgeWithoutNodes{ctl},
		Homes:      ctl,
		Upgrades:   ctl,
		Policies:   ctl,
		Stacks:     stack.New(ctl),
		Networks:   &swarmNetworks{control: ctl},
		Alerts:     alertSettings{ctl},
		DryRuns:    runs,
	})), runs
}

// alertSettings implements [httpapi.Alerts] without a sender.
type alertSettings struct{ *control.Control }

func (alertSettings) TestReceiver(context.Context, string) (*cluster.ReceiverTest, error) {
	return nil, errors.ErrUnsupported
}

// swarmNetworks implements [httpapi.Networks] for swarm-scoped networks only.
type swarmNetworks struct {
	unimplementedNetworks
	control *control.Control
}

// unimplementedNetworks is embedded as nil, so its methods panic.
type unimplementedNetworks interface{ httpapi.Networks }

func (n *swarmNetworks) Networks(ctx context.Context, filters map[string][]string) ([]network.Inspect, error) {
	f, err := local.NewFilter(filters)
	if err != nil {
		return nil, err
	}
	all, err := n.control.Networks(ctx)
	return slices.DeleteFunc(all, func(i network.Inspect) bool { return !f.Match(&i) }), err
}

func (n *swarmNetworks) CreateNetwork(ctx context.Context, r network.CreateRequest) (*network.CreateResponse, error) {
	id, err := n.control.CreateNetwork(ctx, r)
	return &network.CreateResponse{ID: id}, err
}

func (n *swarmNetworks) Network(ctx context.Context, ref, scope string, _ bool) (*network.Inspect, error) {
	all, err := n.control.Networks(ctx)
	if err != nil {
		return nil, err
	}
	return local.Pick(all, ref, scope)
}

func (n *swarmNetworks) RemoveNetwork(ctx context.Context, ref string) error {
	return n.control.RemoveNetwork(ctx, ref, false)
}
