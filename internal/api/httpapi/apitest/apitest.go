// Package apitest wires package httpapi up for the tests of the API and its clients.
//
// Containers, images, volumes and networks are those of package fake, which the engine's conformance suite checks.
// Records are served by the real package control, from a store without Raft. Only what takes a daemon or several
// machines is a stub: joining and leaving a swarm, the reports of nodes, the builder and the doctor.
package apitest

import (
	"context"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/system"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/fake"
	netfake "shoal.dev/shoal/internal/network/fake"
	"shoal.dev/shoal/internal/network/local"
)

// Config returns the backends of a node with this engine and swarm.
func Config(e engine.Engine, s *Swarm) httpapi.Config {
	return httpapi.Config{
		Containers:  e,
		Images:      e,
		Volumes:     e,
		Disk:        e,
		Events:      e,
		Usage:       e,
		Networks:    Networks{e},
		Host:        Host{},
		Swarm:       s,
		Maintenance: s,
		Scheduler:   s,
		TaskLogs:    s,
		Jobs:        s.Control,
		SwarmImages: s.Control,
		Upgrades:    s.Control,
		Control:     s.Control,
		Version:     "0.1.0",
	}
}

// NewEngine returns a fake engine with local networks and the image hello:1. Its registries have every image but
// "absent", and want credentials for those under "secret/".
func NewEngine() *fake.Engine {
	e := fake.New()
	e.AnyImage = true
	e.Authorize = authorize
	e.Sandboxes = &netfake.Network{}
	must(e.AddImage("hello:1"))
	return e
}

func authorize(image reference.Named, auth *registry.AuthConfig) error {
	switch name := reference.FamiliarName(image); {
	case name == "absent":
		return errdefs.ErrNotFound.WithMessage("the registry has no " + name)
	case name == "collected" && strings.Contains(image.String(), "@"): // its registry keeps only tags
		return errdefs.ErrNotFound.WithMessage("manifest unknown")
	case strings.HasPrefix(name, "secret/") && auth == nil:
		return errdefs.ErrUnauthenticated.WithMessage("the registry wants credentials for " + name)
	}
	return nil
}

// Host is a machine called node1.
type Host struct{}

// Info implements [httpapi.Host].
func (Host) Info(context.Context) (system.Info, error) {
	return system.Info{
		Name:             "node1",
		KernelVersion:    "6.1",
		NCPU:             2,
		ContainerdCommit: system.Commit{ID: "abc"},
	}, nil
}

// Networks implements [httpapi.Networks] with the local networks of an engine.
type Networks struct{ engine.Engine }

// Networks implements [httpapi.Networks].
func (n Networks) Networks(_ context.Context, filters map[string][]string) ([]network.Inspect, error) {
	f, err := local.NewFilter(filters)
	if err != nil {
		return nil, err
	}
	return f.Select(n.LocalNetworks()), nil
}

// Network implements [httpapi.Networks].
func (n Networks) Network(_ context.Context, ref, scope string, _ bool) (*network.Inspect, error) {
	return local.Pick(n.LocalNetworks(), ref, scope)
}

// CreateNetwork implements [httpapi.Networks].
func (n Networks) CreateNetwork(ctx context.Context, r network.CreateRequest) (*network.CreateResponse, error) {
	created, err := n.Engine.CreateNetwork(ctx, r)
	if err != nil {
		return nil, err
	}
	return &network.CreateResponse{ID: created.ID}, nil
}

// must panics on an error of a fixture that is all in memory.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
